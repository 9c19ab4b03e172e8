//! Parses any text as a policy file and as a Collector file: parsing must terminate, errors must have a position in
//! the file, and the result of an import must be a valid policy file.
//! The fuzz target `policy_file` includes this file.

use spandrel_model::policy::{PolicyError, PolicySet, import_collector};

pub(crate) fn check_any(yaml: &str) {
    if let Err(error) = PolicySet::parse(yaml, 1) {
        check_place(&error, yaml);
    }
    match import_collector(yaml) {
        Err(error) => check_place(&error, yaml),
        Ok(import) => {
            if let Err(error) = PolicySet::parse(&import.yaml, 1) {
                panic!(
                    "the import is not a valid policy file: {error}\n{}",
                    import.yaml
                );
            }
        }
    }
}

fn check_place(error: &PolicyError, yaml: &str) {
    assert!(!error.message.is_empty());
    let lines = yaml.split(['\n', '\r']).count();
    assert!(
        error.line as usize <= lines + 1,
        "line {} of {lines}: {error}",
        error.line
    );
}

#[test]
fn files_that_end_anywhere_are_read_or_refused() {
    let collector = "\
tail_sampling:
  decision_wait: 20s
  policies:
    - {name: slow, type: latency, latency: {threshold_ms: 500}}
    - name: errors
      type: status_code
      status_code: {status_codes: [ERROR]}
";
    for file in [collector, spandrel_model::policy::KEEP_ALL_POLICY] {
        let ends = file.char_indices().map(|(end, _)| end);
        ends.chain([file.len()])
            .for_each(|end| check_any(&file[..end]));
    }
}

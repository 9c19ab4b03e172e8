//! Parses, prints and completes any text as TraceQL: a query must parse again from its printed form to the same tree,
//! and errors and completions must have a place in the text.
//! The fuzz target `traceql` includes this file.

use spandrel_model::traceql::{complete, parse, parse_field, parse_from_peer, parse_unfinished};

/// Cursors that are tried in one text, so that the time grows with its length and not with the square of it.
const CURSORS: usize = 4;

pub(crate) fn check_any(text: &str) {
    match parse(text) {
        Ok(statement) => {
            let printed = statement.to_string();
            assert_eq!(
                parse_from_peer(&printed),
                Ok(statement),
                "{text} was printed as {printed}"
            );
        }
        Err(error) => {
            assert!(!error.message.is_empty());
            assert!(text.get(error.span.clone()).is_some(), "{text}: {error:?}");
            assert!(
                (1..=text.split('\n').count()).contains(&error.line),
                "{text}: {error:?}"
            );
        }
    }
    if let Ok(field) = parse_field(text) {
        assert_eq!(parse_field(&field.to_string()), Ok(field), "{text}");
    }
    let conditions = parse_unfinished(text);
    assert_eq!(
        parse_from_peer(&format!("{{ {conditions} }}")).err(),
        None,
        "{text}"
    );
    for at in (0..=text.len() + 1).rev().step_by(text.len() / CURSORS + 1) {
        let range = complete(text, at).range;
        assert!(
            text.get(range.clone()).is_some(),
            "{text} at {at}: {range:?}"
        );
        assert!(
            (range.start..=range.end).contains(&text.floor_char_boundary(at)),
            "{text} at {at}: {range:?}"
        );
    }
}

#[test]
fn seeds_that_end_or_lack_a_character_anywhere_are_read_or_refused() {
    let seeds = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/queries")).unwrap();
    for seed in seeds {
        let seed = std::fs::read_to_string(seed.unwrap().path()).unwrap();
        assert_eq!(parse(&seed).err(), None, "{seed}");
        check_any(&seed);
        for (at, c) in seed.char_indices() {
            check_any(&seed[..at]);
            check_any(&format!("{}{}", &seed[..at], &seed[at + c.len_utf8()..]));
        }
    }
}

//! The examples and names of docs/reference/traceql.md.

use spandrel_model::query::Field;

use super::parsed;
use crate::traceql_text::check_any;

const PAGE: &str = include_str!("../../../../docs/reference/traceql.md");

#[test]
fn every_example_is_a_query() {
    let (head, rest) = PAGE.split_once("```traceql\n").unwrap();
    let (block, rest) = rest.split_once("```").unwrap();
    let lines = head.lines().chain(rest.lines());
    let inline = lines.flat_map(|line| line.split('`').skip(1).step_by(2));
    // The one other piece of code with a brace lists the characters that end a key.
    let inline = inline.filter(|code| code.contains('{') && !code.starts_with('='));
    let examples: Vec<&str> = block.lines().chain(inline).collect();
    assert!(examples.len() > 50, "{examples:?}");
    for example in examples {
        let example = example.replace("\\|", "|");
        parsed(&example);
        check_any(&example);
    }
}

#[test]
fn every_intrinsic_is_listed() {
    for (name, _) in Field::intrinsics() {
        assert!(PAGE.contains(&format!("`{name}`")), "{name}");
    }
}

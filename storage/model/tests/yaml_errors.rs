//! Every kind of YAML file reports a mistake in one line for its author.

use spandrel_model::edits::RulesFile;
use spandrel_model::policy::PolicySet;
use spandrel_model::settings::{ClusterSetting, SpanLinks};
use spandrel_model::tenancy::{LimitsFile, SignIn};

fn refusal<T, E: ToString>(parsed: Result<T, E>) -> String {
    parsed.err().unwrap().to_string()
}

#[test]
fn a_repeated_key_is_named_with_its_line_and_without_advice_on_the_parser() {
    for (key, message) in [
        (
            "shop",
            refusal(LimitsFile::parse("tenants: {shop: {},\n  shop: {}}")),
        ),
        ("key", refusal(RulesFile::parse("- key: a\n  key: b"))),
        ("links", refusal(SpanLinks::parse("links: []\nlinks: []"))),
        (
            "user_header",
            refusal(SignIn::parse("user_header: a\nuser_header: b")),
        ),
        (
            "policies",
            refusal(PolicySet::parse("policies: []\npolicies: []", 1)),
        ),
    ] {
        assert!(
            message.contains(&format!("duplicate mapping key `{key}`")),
            "{message}"
        );
        assert!(message.contains("line 2"), "{message}");
        assert!(
            !message.contains("Options") && !message.contains('\n'),
            "{message}"
        );
    }
}

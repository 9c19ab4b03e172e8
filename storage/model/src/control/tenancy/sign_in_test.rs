use super::*;

const SECRET: &str = "proxy-0123456789abcdef0123456789abcdef";
const GROUPS: &str = "groups:
  shop: {role: read, tenants: [shop]}
  money: {role: read, tenants: [billing, tax]}
  sre: {role: read, tenants: ['*']}
  platform: {role: admin}
";

fn file(rest: &str) -> String {
    let hashes = [SECRET, "short"].map(SignIn::hash).join(", ");
    format!("secret_sha256: [{hashes}]\nuser_header: X-User\ngroups_header: X-Groups\n{rest}")
}

fn rights(setting: &SignIn, groups: &str) -> String {
    match setting.user(b"ann", groups.as_bytes()) {
        Ok(user) => user.grant.describe(),
        Err(error) => error.code.to_owned(),
    }
}

#[test]
fn a_user_has_the_rights_of_all_groups_together() {
    let setting = SignIn::parse(&file(GROUPS)).unwrap();
    let many: String = (0..5_000).map(|number| format!("g{number},")).collect();
    for (groups, expected) in [
        ("shop", "read shop"),
        (" money ,other,,shop", "read billing, shop, tax"),
        ("sre,shop", "read all tenants"),
        ("shop,platform,sre", "administer the cluster"),
        (&format!("{many}shop"), "read shop"),
        ("", "no_access"),
        ("Shop,shop2,*,shop platform", "no_access"),
    ] {
        assert_eq!(rights(&setting, groups), expected, "{groups}");
    }
}

#[test]
fn the_separator_and_a_group_for_everyone_can_be_set() {
    let rest = format!("groups_separator: '|'\n{GROUPS}  '*': {{role: read, tenants: [demo]}}");
    let setting = SignIn::parse(&file(&rest)).unwrap();
    assert_eq!(rights(&setting, "a,platform|shop"), "read demo, shop");
    assert_eq!(rights(&setting, ""), "read demo");
}

#[test]
fn no_role_sends_spans_and_readers_stay_in_their_tenants() {
    use Right::{Administer, Ingest, Observe, Read, Sample};
    let setting = SignIn::parse(&file(GROUPS)).unwrap();
    for (group, expected, reads_tax) in [
        ("shop", &[Read][..], false),
        ("sre", &[Read, Observe], true),
        ("platform", &[Read, Observe, Administer], true),
    ] {
        let user = setting.user(b"ann", group.as_bytes()).unwrap();
        let mut given = vec![Ingest, Sample, Read, Observe, Administer];
        given.retain(|right| user.check_right(*right).is_ok());
        assert_eq!(given, expected);
        assert_eq!(user.check_tenant("tax").is_ok(), reads_tax);
    }
}

#[test]
fn only_a_whole_and_long_secret_counts_and_none_is_recorded() {
    let setting = SignIn::parse(&file(GROUPS)).unwrap();
    assert!(setting.is_secret(SECRET.as_bytes()));
    let hash = SignIn::hash(SECRET);
    for wrong in ["", "short", &SECRET[1..], &hash] {
        assert!(!setting.is_secret(wrong.as_bytes()), "{wrong}");
    }
    assert!(!setting.describe().contains(&hash[..8]));
    let off = SignIn::parse(SignIn::OFF).unwrap();
    assert!(!off.is_secret(SECRET.as_bytes()));
}

#[test]
fn a_name_must_be_plain_text() {
    let setting = SignIn::parse(&file(GROUPS)).unwrap();
    assert!(setting.user("Zoë".as_bytes(), b"shop").is_ok());
    for name in [&b"a\tb"[..], b"\xff", &[b'a'; MAX_USER_NAME_BYTES + 1]] {
        assert_eq!(setting.user(name, b"shop").unwrap_err().code, "invalid");
    }
}

#[test]
fn a_wrong_file_is_refused_without_repeating_a_secret() {
    let group = |entry: &str| file(&format!("groups: {{{entry}}}"));
    let header = |name: &str| file("").replace("X-User", name);
    for (text, advice) in [
        (format!("secret_sha256: [{SECRET}]"), "not the secrets"),
        (format!("secret_sha256: {SECRET}"), "line 1"),
        (format!("secret: {SECRET}"), "secret_sha256"),
        (file("").replace("user_header: X-User\n", ""), "user_header"),
        (header("X-Spandrel-Proxy-Secret"), "holds a secret"),
        (header("X User"), "name of a header"),
        (
            file(GROUPS).replace("groups_header: X-Groups\n", ""),
            "groups_header",
        ),
        (group("a: {role: admin, tenants: [shop]}"), "all tenants"),
        (group("a: {role: read}"), "needs `tenants`"),
        (group("a: {role: read, tenants: ['*', b]}"), "tenant \"*\""),
        (group("a: {role: ingest, tenants: [b]}"), "read or admin"),
        (group("'a,b': {role: admin}"), "groups_separator"),
        (group("a: {role: admin}, a: {role: admin}"), "duplicate"),
    ] {
        let message = SignIn::parse(&text).err().unwrap().message;
        assert!(message.contains(advice), "{text}: {message}");
        assert!(!message.contains(SECRET), "{message}");
    }
}

/// A user whose only group was `design, platform` was an administrator, and nothing had warned of that.
#[test]
fn names_of_groups_get_a_warning_and_ids_do_not() {
    let warning = |groups: &str| SignIn::parse(&file(groups)).unwrap().warning_of_names();
    let said = warning(GROUPS).unwrap();
    assert!(
        said.contains("design, platform") && said.contains("the ids"),
        "{said}"
    );
    let said = warning(&format!("groups_separator: '|'\n{GROUPS}")).unwrap();
    assert!(said.contains("design| platform"), "{said}");
    let ids = "groups:
  3f2504e0-4f89-11d3-9a0c-0305e82c3301: {role: admin}
  '4711': {role: admin}
  '*': {role: read, tenants: [shop]}
";
    assert_eq!(warning(ids), None);
}

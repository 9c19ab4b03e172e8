//! Tells by its name whether an attribute, header, parameter, argument or column holds a credential.
//!
//! Only the end of a name counts, without case, separators and final digits: `db.password`, `PGPASSWORD` and
//! `newPassword2` are passwords, but `password.length` and `input_tokens` are not.

/// The kind of credential that a name announces.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Secret {
    /// People choose it, so it may be a number or a plain word.
    Password,
    /// A token or a key. A number under such a name is a count or an id.
    Token,
    /// A scheme, and then the credential.
    Authorization,
    /// Any number of pairs.
    Cookie,
}

/// The place of a name.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Place {
    /// In an address, a header or the arguments of a command, where short names such as `sig` mean credentials too.
    Call,
    Elsewhere,
}

/// The letters at the end of a name that are compared: more than any listed ending has.
pub(super) const ENDING_BYTES: usize = 24;

/// The endings of passwords.
const PASSWORDS: &[&str] = &[
    "password",
    "passwords",
    "passwd",
    "pwd",
    "passphrase",
    "passcode",
    "passwordhash",
    "passworddigest",
    "passwordconfirm",
    "passwordconfirmation",
    "dbpass",
    "userpass",
    "adminpass",
    "smtppass",
    "storepass",
    "keypass",
    "requirepass",
    "passin",
    "passout",
    "secret",
];
/// The endings of tokens, besides `token` and `key`.
const TOKENS: &[&str] = &[
    "credential",
    "credentials",
    "jwt",
    "secretkeybase",
    "secretstring",
    "secretvalue",
    "rediscliauth",
];
/// Further endings of tokens in a [`Place::Call`].
const TOKENS_IN_CALLS: &[&str] = &[
    "sig",
    "signature",
    "auth",
    "authentication",
    "accesskeyid",
    "sessionid",
    "sessid",
    "oauthverifier",
    "codeverifier",
    "clientassertion",
    "honeycombteam",
    "bearer",
];
/// A `token` is secret, unless it follows one of these words.
const BEFORE_HARMLESS_TOKEN: &[&str] = &[
    "page",
    "next",
    "continuation",
    "pagination",
    "cursor",
    "sync",
    "resume",
    "idempotency",
    "cancellation",
    "first",
    "last",
    "input",
    "output",
    "max",
    "total",
    "stop",
    "eos",
];
/// A `key` is harmless, unless it follows one of these words.
const BEFORE_SECRET_KEY: &[&str] = &[
    "api",
    "access",
    "secret",
    "private",
    "account",
    "signing",
    "encryption",
    "master",
    "subscription",
    "license",
    "auth",
    "app",
    "application",
    "functions",
    "openai",
    "stripe",
];

/// The kind of credential that a value with this name is.
pub(super) fn secret_named(name: &[u8], place: Place) -> Option<Secret> {
    let mut buffer = [0; ENDING_BYTES];
    let letters = name.iter().rev().filter(|byte| byte.is_ascii_alphabetic());
    let mut start = ENDING_BYTES;
    for letter in letters.take(ENDING_BYTES) {
        start -= 1;
        buffer[start] = letter.to_ascii_lowercase();
    }
    let ending = &buffer[start..];
    // gRPC marks binary metadata in this way.
    let ending = ending.strip_suffix(b"bin").unwrap_or(ending);
    let is_call = place == Place::Call;
    if let Some(before) = ending.strip_suffix(b"token") {
        let is_harmless = has_ending(before, BEFORE_HARMLESS_TOKEN) || name.ends_with(b"per_token");
        (!is_harmless).then_some(Secret::Token)
    } else if let Some(before) = ending.strip_suffix(b"key") {
        has_ending(before, BEFORE_SECRET_KEY).then_some(Secret::Token)
    } else if has_ending(ending, PASSWORDS) || is_call && ending == b"pass" {
        Some(Secret::Password)
    } else if ending.ends_with(b"authorization") {
        Some(Secret::Authorization)
    } else if has_ending(ending, &["cookie", "cookies"]) {
        Some(Secret::Cookie)
    } else {
        let is_token = has_ending(ending, TOKENS) || is_call && has_ending(ending, TOKENS_IN_CALLS);
        is_token.then_some(Secret::Token)
    }
}

fn has_ending(letters: &[u8], words: &[&str]) -> bool {
    let mut words = words.iter().map(|word| word.as_bytes());
    words.any(|word| word.last() == letters.last() && letters.ends_with(word))
}

/// Whether a value hides nothing, although its name is that of a credential.
pub(super) fn is_harmless(name: &[u8], value: &[u8]) -> bool {
    const WORDS: [&str; 10] = [
        "",
        "?",
        "%s",
        "true",
        "false",
        "null",
        "nil",
        "none",
        "undefined",
        "redacted",
    ];
    let is_word = |word: &&str| value.eq_ignore_ascii_case(word.as_bytes());
    let is_directory = value.starts_with(b"/") && matches!(name, b"PWD" | b"OLDPWD");
    is_directory || WORDS.iter().any(is_word)
}

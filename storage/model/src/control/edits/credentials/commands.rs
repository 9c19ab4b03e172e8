//! Finds the credentials among the arguments of a command, which is an array or a text.

use std::ops::Range;

use memchr::memmem;

use super::names::{Place, is_harmless, secret_named};
use super::text::{Found, LOOKAHEAD_BYTES, Search, is_in_name, quoted_len, run};
use crate::otlp::report::ChangeReason;

/// The levels of quotes within which commands are read: one for each kind of quote. Each level reads its bytes again.
const MOST_NESTED_COMMANDS: usize = 2;

/// How an option gives a credential.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// `-px` only. `-p` alone asks for the password.
    Attached,
    /// `-p x` or `-px`.
    Password,
    /// `-u user:x` or `-b name=x`, also attached.
    AfterUser,
}

/// A program with an option whose name does not say that it takes a credential.
pub(super) struct Program {
    pub(super) name: &'static str,
    options: &'static [&'static str],
    form: Form,
}

const fn program(name: &'static str, options: &'static [&'static str], form: Form) -> Program {
    Program {
        name,
        options,
        form,
    }
}

impl Program {
    /// The program with whose name a text ends. `/var/lib/mysql` is a directory.
    fn named(word: &[u8]) -> Option<&'static Self> {
        let file = word.strip_suffix(b".exe").unwrap_or(word);
        PROGRAMS.iter().find(|program| {
            let before = file.strip_suffix(program.name.as_bytes());
            before.is_some_and(|before| !before.ends_with(b"/lib/") && !before.ends_with(b"/log/"))
        })
    }

    /// The length of the program's option at the start of an argument, also behind other switches as in `-sSu`.
    fn option_len(&self, argument: &[u8]) -> Option<usize> {
        let name = &argument[..run(argument, |byte| byte != b'=')];
        let is_switch = |byte: &u8| self.form == Form::AfterUser && byte.is_ascii_alphabetic();
        self.options
            .iter()
            .find_map(|option| match (option.as_bytes(), name) {
                (option, _) if name == option => Some(name.len()),
                // That is a long option, although `-psecret` is not.
                (_, b"-password") => None,
                ([b'-', letter], [b'-', first, ..]) if first == letter => Some(2),
                ([b'-', letter], [b'-', switches @ .., last]) if last == letter => {
                    switches.iter().all(is_switch).then_some(name.len())
                }
                _ => None,
            })
    }
}

/// `login` is the subcommand of `docker`, `podman`, `helm`, `az` and others.
pub(super) const PROGRAMS: [Program; 10] = [
    program(
        "curl",
        &["-u", "-b", "--user", "--proxy-user"],
        Form::AfterUser,
    ),
    program("login", &["-p"], Form::Password),
    program("mariadb", &["-p"], Form::Attached),
    program("mongosh", &["-p"], Form::Password),
    program("mysqladmin", &["-p", "password"], Form::Attached),
    program("mysqldump", &["-p"], Form::Attached),
    program("mysql", &["-p"], Form::Attached),
    program(
        "redis-cli",
        &["-a", "AUTH", "auth", "requirepass"],
        Form::Password,
    ),
    program("sqlcmd", &["-P"], Form::Password),
    program("sshpass", &["-p"], Form::Password),
];

/// Reads the arguments of a command, one after the other.
#[derive(Default)]
pub(super) struct Command {
    /// The programs that the arguments have named so far. `kubectl exec mysql -- redis-cli` names two.
    programs: Vec<&'static Program>,
    /// The last argument was an option that lacked its credential.
    awaited: Option<Form>,
}

impl Command {
    /// The offset from which the next argument is a credential.
    pub(super) fn credential_in(&mut self, argument: &[u8]) -> Option<usize> {
        let (start, form) = match self.awaited.take() {
            Some(form) if !argument.starts_with(b"--") => (0, form),
            _ => self.option(argument)?,
        };
        let user_len = match form {
            Form::AfterUser => memchr::memchr2(b':', b'=', &argument[start..])? + 1,
            Form::Attached | Form::Password => 0,
        };
        let start = start + user_len;
        let value = &argument[start..];
        // As in `docker run --name mysql -p3306:3306`.
        let are_ports = form == Form::Attached
            && value.contains(&b':')
            && value.iter().all(|byte| b"0123456789:".contains(byte));
        (!is_harmless(b"", value) && !are_ports).then_some(start)
    }

    /// Reads an argument that is not the value of an option. Returns the offset of a value within the argument.
    fn option(&mut self, argument: &[u8]) -> Option<(usize, Form)> {
        // The last program first.
        let mut programs = self.programs.iter().rev();
        let of_program =
            programs.find_map(|program| Some((program.option_len(argument)?, program.form)));
        if of_program.is_some() {
            // The later options are those of the program that `sshpass` runs.
            self.programs.retain(|program| program.name != "sshpass");
        } else if let Some(named) = Program::named(argument) {
            self.programs.retain(|program| program.name != named.name);
            self.programs.push(named);
        }
        let name = &argument[..run(argument, |byte| byte != b'=')];
        let long = || is_secret_option(name).then_some((name.len(), Form::Password));
        let (len, form) = of_program.or_else(long)?;
        if len == argument.len() {
            self.awaited = (form != Form::Attached || !argument.starts_with(b"-")).then_some(form);
            return None;
        }
        Some((len + usize::from(argument[len] == b'='), form))
    }
}

/// Whether a whole argument is an option that takes a credential, such as `--password`.
pub(super) fn is_secret_option(argument: &[u8]) -> bool {
    let is_switch = [&b"--no-"[..], b"--ask-", b"--use-", b"--with-", b"--skip-"]
        .iter()
        .any(|prefix| argument.starts_with(prefix));
    argument.starts_with(b"-")
        && !is_switch
        && argument.iter().all(|byte| is_in_name(*byte))
        && secret_named(argument, Place::Call).is_some()
}

impl Search<'_> {
    /// Takes the text of `echo x | docker login --password-stdin`, whose option begins at an offset.
    pub(super) fn piped_password(&mut self, offset: usize) -> Option<()> {
        const ECHO: &[u8] = b"echo ";
        let first = offset.saturating_sub(4 * LOOKAHEAD_BYTES);
        let before = &self.text[first..offset];
        let before = &before[..memchr::memrchr(b'|', before)?];
        let echoed = &before[memmem::rfind(before, ECHO)? + ECHO.len()..];
        let echoed = echoed.strip_prefix(b"-n ").unwrap_or(echoed);
        let start = first + before.len() - echoed.len();
        let range = start..start + echoed.trim_ascii_end().len();
        let rule = ChangeReason::SecretArgument;
        (!range.is_empty()).then(|| self.found.push(Found { range, rule }))
    }

    /// Reads the command whose program ends at an offset: `mysql -px`, or `['mysql', '-px']` as exceptions print it.
    pub(super) fn command(&mut self, offset: usize) -> Option<()> {
        let (head, rest) = self.text.split_at_checked(offset + 1)?;
        let command = Command {
            programs: vec![Program::named(head)?],
            awaited: None,
        };
        let rest = rest.strip_prefix(b".exe").unwrap_or(rest);
        let start = self.offset(rest) + run(rest, |byte| b"\\\"'".contains(&byte));
        self.commands_end = self.arguments(start..self.text.len(), command, 0);
        Some(())
    }

    /// Reads arguments up to the end of their command, and returns that offset. An argument in quotes may have commands of
    /// its own, as in `ssh db 'mysql -px'`.
    fn arguments(&mut self, place: Range<usize>, mut command: Command, depth: usize) -> usize {
        let (text, mut start) = (&self.text[..place.end], place.start);
        while let Some(argument) = Argument::first(text, &mut start) {
            let whole = &text[argument.whole.clone()];
            // JSON within JSON escapes the closing quote.
            let whole = whole.strip_suffix(b"\\").unwrap_or(whole);
            if let Some(value) = command.credential_in(whole) {
                let quotes = run(&whole[value..], |byte| b"\"'".contains(&byte));
                let end = argument.whole.start + whole.len();
                self.argument_ends.push(end);
                self.found.push(Found {
                    range: argument.whole.start + value + quotes..end,
                    rule: ChangeReason::SecretArgument,
                });
            } else if depth < MOST_NESTED_COMMANDS {
                let mut inner = argument.quoted;
                while !inner.is_empty() {
                    inner.start = self.arguments(inner.clone(), Command::default(), depth + 1) + 1;
                }
            }
        }
        start
    }
}

/// The place of an argument in a text.
struct Argument {
    /// Without the quotes around it, or the quote at its end.
    whole: Range<usize>,
    /// The part between quotes; empty without quotes.
    quoted: Range<usize>,
}

impl Argument {
    /// Reads the first argument from `start` on, and moves `start` behind it. `None` at the end of the command.
    fn first(text: &[u8], start: &mut usize) -> Option<Self> {
        let mut rest = &text[*start..];
        while let [b'\\', b'\n', after @ ..] | [b' ' | b'\t' | b',' | b'\\', after @ ..] = rest {
            rest = after;
        }
        *start = text.len() - rest.len();
        let word = match rest {
            [] | [b'\n' | b'|' | b';' | b'&' | b']', ..] => return None,
            _ => &rest[..run(rest, |byte| !b" \n;\"'".contains(&byte))],
        };
        let (begin, end) = (*start, *start + word.len());
        let (whole, quoted) = match (word, &rest[word.len()..]) {
            ([], [quote, content @ ..]) => {
                let len = run(content, |byte| byte != *quote && byte != b'\n');
                (end + 1..end + 1 + len, end + 1..end + 1 + len)
            }
            // Quotes may begin within an argument: `-p'a b'`, `ann:"a b"`.
            ([b'-', _] | [.., b':' | b'='], [quote @ (b'"' | b'\''), content @ ..]) => {
                let len = quoted_len(content, &[*quote], |byte| byte == b'\n');
                (begin..end + 1 + len, end + 1..end + 1 + len)
            }
            _ => (begin..end, end..end),
        };
        let has_quotes = whole.end > end;
        *start = text.len().min(whole.end + usize::from(has_quotes));
        Some(Self { whole, quoted })
    }
}

//! Finds characters that are invisible or look like others. Text copied from a web page or a mail contains them, and
//! a name with such a character matches nothing.

use super::InvalidText;

/// Looks for such characters outside of comments: no-break spaces, invisible characters, and typographic marks in
/// place of a quote or a hyphen. Users who want one can write it as a YAML escape in double quotes.
///
/// # Errors
/// [`InvalidText`] at the first one.
pub fn check_yaml(yaml: &str) -> Result<(), InvalidText> {
    check_yaml_for(yaml, |_| true)
}

/// Like [`check_yaml`], for a file that is used in part: `counts` returns whether a character belongs to a used part.
///
/// # Errors
/// [`InvalidText`] at the first such character.
pub fn check_yaml_for(yaml: &str, counts: impl Fn(char) -> bool) -> Result<(), InvalidText> {
    let mut place = Place {
        syntax: Syntax::Plain,
        before: '\n',
        opens: true,
        braces: 0,
    };
    let mut characters = yaml.char_indices().peekable();
    while let Some((at, character)) = characters.next() {
        let next = characters.peek().map_or('\n', |(_, next)| *next);
        if let Some(message) = place.problem_with(character, next)
            && counts(character)
        {
            let before = yaml.get(..at).unwrap_or_default();
            return Err(InvalidText::after(before, message));
        }
        place.pass(character, next);
    }
    Ok(())
}

#[derive(Clone, Copy, PartialEq, Eq)]
/// The syntax around the current character.
enum Syntax {
    Plain,
    Comment,
    /// Text in these quotes.
    Quotes(char),
    /// Text in double quotes, behind a backslash.
    Escape,
}

/// The position in the YAML text, as far as comments and quotes are concerned.
struct Place {
    syntax: Syntax,
    before: char,
    /// True where a value may begin.
    opens: bool,
    /// Open braces and brackets.
    braces: u32,
}

impl Place {
    fn problem_with(&self, character: char, next: char) -> Option<String> {
        if character.is_ascii() || self.syntax == Syntax::Comment {
            return None;
        }
        let code = u32::from(character);
        // Between letters of other scripts some of these characters are part of the text.
        let beside_ascii = self.before.is_ascii() || next.is_ascii();
        let opens = self.opens && self.syntax == Syntax::Plain;
        match character {
            '\u{a0}' | '\u{202f}' => Some(format!(
                "there is a no-break space (U+{code:04X}): type a space, or `\\u{code:04X}` in double quotes if it is meant"
            )),
            '\u{2000}'..='\u{200a}' | '\u{205f}' | '\u{3000}' if beside_ascii => Some(format!(
                "there is an unusual space (U+{code:04X}): type a space, or `\\u{code:04X}` in double quotes if it is meant"
            )),
            '\u{ad}' | '\u{200b}' | '\u{2060}' | '\u{feff}' => Some(invisible(code)),
            '\u{200c}'..='\u{200f}' | '\u{202a}'..='\u{202e}' | '\u{2066}'..='\u{2069}'
                if beside_ascii =>
            {
                Some(invisible(code))
            }
            '\u{2018}'..='\u{201f}' if opens => Some(format!(
                "there is a typographic quotation mark (`{character}`): type `\"`"
            )),
            '\u{2010}'..='\u{2015}' | '\u{2212}'
                if opens && (next.is_whitespace() || next.is_ascii_digit()) =>
            {
                Some(format!("there is a dash (`{character}`): type `-`"))
            }
            _ => None,
        }
    }

    fn pass(&mut self, character: char, next: char) {
        let after_blank = self.before.is_ascii_whitespace();
        self.syntax = match (self.syntax, character) {
            (Syntax::Comment, '\n' | '\r') => Syntax::Plain,
            (Syntax::Escape, _) => Syntax::Quotes('"'),
            (Syntax::Quotes('"'), '\\') => Syntax::Escape,
            (Syntax::Quotes(mark), _) if character == mark => Syntax::Plain,
            (Syntax::Plain, '#') if after_blank => Syntax::Comment,
            (Syntax::Plain, '"' | '\'') if self.opens => Syntax::Quotes(character),
            // Two single quotes within single quotes are an escaped one.
            (Syntax::Plain, '\'') if self.before == '\'' => Syntax::Quotes(character),
            (other, _) => other,
        };
        if self.syntax == Syntax::Plain {
            self.opens = match character {
                '\n' | '\r' => true,
                ' ' | '\t' => self.opens,
                '-' | '?' => self.opens && next.is_ascii_whitespace(),
                ':' => next.is_ascii_whitespace(),
                ',' => self.braces > 0,
                '[' | '{' => self.opens,
                _ => false,
            };
            match character {
                '[' | '{' if self.opens => self.braces += 1,
                ']' | '}' => self.braces = self.braces.saturating_sub(1),
                _ => {}
            }
        }
        self.before = character;
    }
}

fn invisible(code: u32) -> String {
    format!(
        "there is an invisible character (U+{code:04X}): delete it, or write `\\u{code:04X}` in double quotes if it is meant"
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn invisible_and_lookalike_characters_are_reported_with_their_position() {
        for (yaml, place, named) in [
            ("a: 1\nname:\u{a0}errors", (2, 6), "no-break space (U+00A0)"),
            ("\u{a0} name: errors", (1, 1), "no-break space"),
            ("name: admin\u{202f}area", (1, 12), "U+202F"),
            ("name: \"admin\u{a0}area\"", (1, 13), "no-break space"),
            (
                "name: err\u{200b}ors",
                (1, 10),
                "invisible character (U+200B)",
            ),
            ("# a \u{a0}\rname: errors\u{feff}", (2, 13), "U+FEFF"),
            ("name: \u{200e}errors", (1, 7), "U+200E"),
            ("name:\u{3000}errors", (1, 6), "unusual space"),
            ("name: \u{201c}errors\u{201d}", (1, 7), "type `\"`"),
            ("values: [a, \u{2018}b\u{2019}]", (1, 13), "quotation mark"),
            ("\u{2013} name: errors", (1, 1), "type `-`"),
            ("min_value: \u{2212}5", (1, 12), "type `-`"),
            ("a: 'it''s # \u{a0}'", (1, 13), "no-break space"),
            ("a: \"\\\" # \u{a0}\"", (1, 10), "no-break space"),
        ] {
            let error = check_yaml(yaml).unwrap_err();
            assert_eq!((error.line, error.column), place, "{yaml} {error}");
            assert!(error.message.contains(named), "{yaml} {error}");
        }
    }

    #[test]
    fn unused_parts_of_the_file_are_not_checked() {
        let yaml = "a: x\u{a0}y\nb: \u{201c}c\u{201d}";
        let error = check_yaml_for(yaml, |character| character == '\u{201c}').unwrap_err();
        assert_eq!((error.line, error.column), (2, 4));
        assert_eq!(check_yaml_for(yaml, |_| false), Ok(()));
    }

    #[test]
    fn intended_characters_are_accepted() {
        for yaml in [
            "# don\u{2019}t, \u{201c}never\u{201d}\u{a0}!\nname: errors # \u{a0}",
            "name: \"a\\u00A0b\\_c\"",
            "name: customer\u{2019}s order \u{2013} late",
            "name: \"\u{201c}quoted\u{201d}\"",
            "name: 注文\u{3000}サービス 👩\u{200d}🔬",
            "name: می\u{200c}خواهم",
            "name: don't # it\u{2019}s\u{a0}one",
            "a: ''\nb: '' # \u{a0}",
        ] {
            assert_eq!(check_yaml(yaml), Ok(()), "{yaml}");
        }
    }
}

//! `spandrel doctor`: the findings of the propagation doctor, with an exit code for CI.

use std::process::ExitCode;

use clap::Args;
use spandrel_api::DoctorCheck;
use spandrel_api::client::{ClientError, DoctorParameters};
use spandrel_api::dto::{DoctorResponse, Finding};
use spandrel_api::limits::{DEFAULT_DOCTOR_TRACES, MAX_DOCTOR_TRACES};
use spandrel_model::amount::counted;

use super::connect;
use super::misspelled::warn_of_services;
use crate::cli::{ClientArgs, StartRange, name_default};
use crate::output::{Judgement, colour, receipt_line, wrong_arguments};
use crate::waterfall::{Colour, Style, escape};

/// `spandrel doctor`.
#[derive(Debug, Clone, Args)]
#[command(mut_args = name_default("to", "90 s ago; now with --settled"), mut_args = name_default("last", "15m"))]
pub struct DoctorArgs {
    /// The range of time.
    #[command(flatten)]
    pub range: StartRange,
    /// Only traces with a span of this service; repeat it for any of several
    #[arg(long)]
    pub service: Vec<String>,
    /// All programs have sent everything, so examine the newest and the open traces too
    #[arg(long)]
    pub settled: bool,
    /// Most traces to examine, the newest first; at most 5000 [default: 500]
    #[arg(long, value_parser = limit)]
    pub limit: Option<u32>,
    /// Exit with 4 if fewer traces were examined
    #[arg(long, default_value_t = 1, value_name = "COUNT")]
    pub min_traces: u32,
    /// Leave out the findings of a check, for all services or for one; may be repeated
    #[arg(long, value_name = "CHECK[:SERVICE]", value_parser = Ignored::parse)]
    pub ignore: Vec<Ignored>,
    /// Exit with 3 for warnings too, not only for errors
    #[arg(long)]
    pub strict: bool,
    /// The node and the form of the answer.
    #[command(flatten)]
    pub client: ClientArgs,
}

fn limit(text: &str) -> Result<u32, String> {
    let is_valid = |limit: &u32| (1..=MAX_DOCTOR_TRACES).contains(&(*limit as usize));
    let limit = text.parse().ok().filter(is_valid);
    limit.ok_or_else(|| format!("it must be 1 to {MAX_DOCTOR_TRACES}"))
}

/// A value of `--ignore`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Ignored {
    check: DoctorCheck,
    service: Option<String>,
}

impl Ignored {
    fn parse(text: &str) -> Result<Self, String> {
        // The name of a service may have colons, as `unknown_service:java` does.
        let (name, service) = match text.split_once(':') {
            Some((_, "")) => return Err("name a service after the colon, or omit it".to_owned()),
            Some((name, service)) => (name, Some(service.to_owned())),
            None => (text, None),
        };
        let checks = || DoctorCheck::ALL.iter().copied();
        let check = checks()
            .find(|check| check.as_str() == name)
            .ok_or_else(|| {
                let names = Vec::from_iter(checks().map(DoctorCheck::as_str)).join(", ");
                format!("the check must be one of {names}; repeat --ignore for several")
            })?;
        Ok(Self { check, service })
    }

    fn covers(&self, finding: &Finding) -> bool {
        let service = self.service.as_ref();
        self.check.as_str() == finding.check && service.is_none_or(|it| *it == finding.service)
    }
}

/// Prints the findings.
///
/// # Errors
/// The request failed.
pub async fn run(args: DoctorArgs) -> anyhow::Result<ExitCode> {
    let limit = args.limit.map_or(DEFAULT_DOCTOR_TRACES, |it| it as usize);
    if args.min_traces as usize > limit {
        let message = format!("--min-traces is above the limit of {limit} traces; raise --limit");
        return Ok(wrong_arguments(message));
    }
    let mut parameters = DoctorParameters::default();
    (parameters.from, parameters.to, parameters.last) =
        (args.range.from, args.range.to, args.range.last);
    (parameters.settled, parameters.limit) = (args.settled, args.limit);
    parameters.services.clone_from(&args.service);
    let client = connect(&args.client).await?;
    let mut answer = match client.doctor(&parameters).await {
        Err(ClientError::Refused(detail))
            if matches!(detail.field.as_deref(), Some("from" | "service")) =>
        {
            return Ok(wrong_arguments(detail.message));
        }
        other => other?,
    };
    if answer.examined_traces == 0 {
        warn_of_services(&client, &args.service).await;
    }
    let all = answer.findings.len();
    let is_ignored = |finding: &Finding| args.ignore.iter().any(|one| one.covers(finding));
    answer.findings.retain(|finding| !is_ignored(finding));
    let text = if args.client.json {
        serde_json::to_string_pretty(&answer)? + "\n"
    } else {
        render(&answer, all - answer.findings.len(), &args)
    };
    Ok(judge(&answer, &args).print(&text)?)
}

fn is_warning(finding: &Finding) -> bool {
    finding.severity == "warning"
}

fn judge(answer: &DoctorResponse, args: &DoctorArgs) -> Judgement {
    let counts = |finding: &Finding| args.strict || !is_warning(finding);
    if answer.findings.iter().any(counts) {
        Judgement::Faulty
    } else if !answer.receipt.complete || answer.examined_traces < args.min_traces {
        Judgement::Unknown
    } else {
        Judgement::Sound
    }
}

fn render(answer: &DoctorResponse, ignored: usize, args: &DoctorArgs) -> String {
    let colour = colour(args.client.color);
    let findings = answer.findings.iter();
    let mut text: String = findings.map(|it| render_finding(it, colour)).collect();
    let warnings = answer.findings.iter().filter(|it| is_warning(it)).count();
    text += &format!(
        "{} and {} in {}",
        counted(answer.findings.len() - warnings, "error", "errors"),
        counted(warnings, "warning", "warnings"),
        counted(answer.examined_traces, "trace", "traces"),
    );
    if ignored > 0 {
        text += &format!("; {} ignored", counted(ignored, "finding", "findings"));
    }
    text += "\n";
    if answer.is_sample {
        text += "only the newest traces were examined; --limit and --timeout allow more\n";
    }
    if answer.examined_traces < args.min_traces {
        let advice = if args.settled {
            "check that the programs export, and --last, --service and --tenant"
        } else {
            "traces of the last 90 s count only with --settled"
        };
        let least = args.min_traces;
        text += &format!("too few traces to judge (--min-traces is {least}); {advice}\n");
    }
    for hint in &answer.hints {
        text += &format!("{}\n", escape(hint));
    }
    text + &receipt_line(&answer.receipt)
}

fn render_finding(finding: &Finding, colour: Colour) -> String {
    let style = if is_warning(finding) {
        Style::Strong
    } else {
        Style::Error
    };
    let title = escape(&format!("{} {}", finding.severity, finding.check));
    let mut text = format!(
        "{}: {}, {}\n  {}\n",
        colour.paint(style, &title),
        escape(&finding.service),
        counted(finding.spans, "span", "spans"),
        escape(&finding.message),
    );
    if let Some(skew) = finding.skew_ms {
        let side = if skew < 0.0 { "behind" } else { "ahead" };
        text += &format!("  Its clock is about {:.0} ms {side}.\n", skew.abs());
    }
    text += &format!("  fix: {}\n", escape(&finding.fix));
    for example in &finding.examples {
        let mut place = format!("trace {}, span {}", example.trace_id, example.span_id);
        if let Some(caller) = &example.other_trace_id {
            place += &format!(", called from trace {caller}");
        }
        text += &format!("  example: {}\n", escape(&place));
    }
    text + "\n"
}

#[cfg(test)]
mod tests {
    use clap::Parser;
    use serde_json::{from_value, json};

    use super::*;
    use crate::cli::Cli;
    use crate::commands::Command;

    fn args(line: &str) -> Result<DoctorArgs, clap::Error> {
        let words = ["spandrel", "doctor", "--color=never"].into_iter();
        match Cli::try_parse_from(words.chain(line.split_whitespace()))?.command {
            Command::Doctor(args) => Ok(args),
            other => panic!("{other:?}"),
        }
    }

    fn answer(severities: &[&str], complete: bool) -> DoctorResponse {
        let finding = |severity| {
            json!({
                "check": "clock_skew", "severity": severity, "service": "unknown_service:\u{1b}c", "peer": "shop",
                "spans": 2, "message": "Wrong \u{1b}c.", "fix": "Mend it.", "skewMs": -500.2,
                "examples": [{"traceId": "aa", "spanId": "bb", "otherTraceId": "cc"}],
            })
        };
        from_value(json!({
            "examinedTraces": 10, "isSample": false, "hints": ["a hint"],
            "findings": Vec::from_iter(severities.iter().map(finding)),
            "receipt": {
                "complete": complete, "from": "0", "to": "0", "indexWatermark": "0", "inspectedSpans": "0",
                "inspectedBytes": "0", "missing": [],
            },
        }))
        .unwrap()
    }

    #[test]
    fn findings_come_before_doubts_in_the_exit_code() {
        for (severities, complete, line, code) in [
            (&[][..], true, "--min-traces 10", 0),
            (&[], true, "--min-traces 11", 4),
            (&[], false, "", 4),
            (&["warning"], true, "", 0),
            (&["warning"], true, "--strict", 3),
            (&["error"], false, "--min-traces 11", 3),
        ] {
            let judgement = judge(&answer(severities, complete), &args(line).unwrap());
            assert_eq!(judgement as u8, code, "{severities:?} {complete} {line}");
        }
    }

    #[test]
    fn a_check_is_ignored_for_all_services_or_one() {
        let finding = &answer(&["warning"], true).findings[0];
        let covers = |text| Ignored::parse(text).unwrap().covers(finding);
        assert!(covers("clock_skew") && covers("clock_skew:unknown_service:\u{1b}c"));
        assert!(!covers("clock_skew:shop") && !covers("orphan_span"));
    }

    #[test]
    fn wrong_arguments_get_advice() {
        for (line, advice) in [
            ("--ignore orphans", "one of unlinked_consumer, broken_call"),
            ("--ignore orphan_span:", "name a service"),
            ("--limit 5001", "1 to 5000"),
            ("--from soon", "--from"),
            ("--from 1700000000 --last 5m", "cannot be used with"),
        ] {
            let error = args(line).unwrap_err();
            assert!(error.to_string().contains(advice), "{error}");
            assert_eq!(error.exit_code(), i32::from(crate::output::WRONG_ARGUMENTS));
        }
    }

    #[test]
    fn the_text_has_fixes_and_examples_and_no_control_characters() {
        let text = render(&answer(&["warning"], true), 2, &args("").unwrap());
        assert!(!text.contains('\u{1b}'), "{text:?}");
        for part in [
            "warning clock_skew: unknown_service:",
            "  Its clock is about 500 ms behind.\n  fix: Mend it.\n",
            "  example: trace aa, span bb, called from trace cc\n",
            "0 errors and 1 warning in 10 traces; 2 findings ignored\na hint\ncomplete from ",
        ] {
            assert!(text.contains(part), "{text}");
        }
    }
}

//! The arguments of a tool. They have the names of its operation's parameters, so that the errors of that name them.

use serde_json::{Map, Value, json};

use crate::input::declared::{Kind, Parameter};
use crate::input::parameters::Parameters;
use crate::limits::MAX_MCP_NAME_BYTES;
use crate::server::error::ApiError;

/// The `inputSchema` of a tool.
pub(super) fn schema(arguments: &[Parameter]) -> Value {
    let properties = arguments.iter().map(|argument| {
        let mut schema = argument.kind.schema();
        schema["description"] = argument.about.into();
        (argument.name.to_owned(), schema)
    });
    let required = arguments.iter().filter(|argument| argument.is_required);
    json!({
        "type": "object",
        "properties": properties.collect::<Map<_, _>>(),
        "required": required.map(|argument| argument.name).collect::<Vec<_>>(),
        "additionalProperties": false,
    })
}

/// Checks the arguments of a call. One that is null counts as absent.
pub(super) fn read(arguments: &[Parameter], given: &Value) -> Result<Parameters, ApiError> {
    if !given.is_object() && !given.is_null() {
        let message = "`arguments` must be an object, as the tool's `inputSchema` describes it";
        return Err(ApiError::invalid("arguments", message));
    }
    let mut names = given.as_object().into_iter().flat_map(Map::keys);
    if let Some(name) = names.find(|name| arguments.iter().all(|known| known.name != *name)) {
        return Err(unknown(name, arguments));
    }
    if !given["last"].is_null() && !given["from"].is_null() {
        let message = "`last` and `from` exclude each other: leave one out";
        return Err(ApiError::invalid("last", message));
    }
    let mut parameters = Parameters::default();
    for argument in arguments {
        let (name, value) = (argument.name, &given[argument.name]);
        if value.is_null() && !argument.is_required {
            continue;
        }
        let texts = argument.kind.texts(value).ok_or_else(|| {
            let (rule, meaning) = (argument.kind.rule(), argument.about);
            ApiError::invalid(name, format!("`{name}` must be {rule}. {meaning}"))
        })?;
        parameters.add(name, texts);
    }
    Ok(parameters)
}

fn unknown(name: &str, arguments: &[Parameter]) -> ApiError {
    let name = &name[..name.floor_char_boundary(MAX_MCP_NAME_BYTES)];
    let known: Vec<&str> = arguments.iter().map(|argument| argument.name).collect();
    let advice = match name {
        "tenant" => ". The tenant is that of the client's token, or of its header X-Scope-OrgID",
        _ if known.contains(&"q") => ". Other conditions go into `q` as TraceQL",
        _ => "",
    };
    let known = known.join(", ");
    let message = format!("the argument `{name}` is not known: this tool takes {known}{advice}");
    ApiError::invalid(name, message)
}

impl Kind {
    /// The value as the texts of a parameter; `None` if it has another type.
    fn texts(self, value: &Value) -> Option<Vec<String>> {
        let text = match (self, value) {
            (Self::Texts, Value::Array(items)) => {
                let texts = items.iter().map(|item| item.as_str().map(str::to_owned));
                return texts.collect();
            }
            (Self::Text | Self::Texts | Self::Time | Self::Period, Value::String(text)) => {
                text.clone()
            }
            (Self::Choice(words), Value::String(text)) if words.contains(&text.as_str()) => {
                text.clone()
            }
            (Self::Number, Value::Number(number)) => number.to_string(),
            (Self::Flag, Value::Bool(flag)) => flag.to_string(),
            (Self::Integer(least, most, _), Value::Number(number)) => {
                // JSON Schema counts 5.0 as an integer.
                let number: u64 = number.as_f64()?.to_string().parse().ok()?;
                (least..=most)
                    .contains(&number)
                    .then(|| number.to_string())?
            }
            _ => return None,
        };
        Some(vec![text])
    }

    fn rule(self) -> String {
        match self {
            Self::Number => "a number".to_owned(),
            Self::Text | Self::Time | Self::Period => "a string".to_owned(),
            Self::Texts => "a list of strings".to_owned(),
            Self::Flag => "true or false".to_owned(),
            Self::Choice(words) => format!("one of {}", words.join(", ")),
            Self::Integer(least, most, _) => format!("a whole number from {least} to {most}"),
        }
    }
}

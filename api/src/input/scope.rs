//! The environment and the namespace to which a question is narrowed.

use spandrel_model::error::PortError;
use spandrel_model::predicate::Predicate;
use spandrel_model::query::{Spansets, Statement};
use spandrel_model::traceql::{parse, quoted};

use super::declared::{Kind, declare};
use super::query::check_text;

/// This value selects the services that lack the attribute.
const NONE: &str = "(none)";

declare! {
    /// Tells services of one name apart, as statistics do.
    pub(crate) struct ScopeInput {
        /// The `deployment.environment.name` or `deployment.environment` of a span's resource, or `(none)`.
        environment: Option<String> = "environment", Kind::Text;
        /// The `service.namespace` of a span's resource, or `(none)`.
        namespace: Option<String> = "namespace", Kind::Text;
    }
}

impl ScopeInput {
    /// The parameter, the keys and the value of each part that is given.
    fn parts(&self) -> impl Iterator<Item = (&str, &[&str], &str)> {
        let parts: [(_, &[_], _); 2] = [
            (
                "environment",
                &["deployment.environment.name", "deployment.environment"],
                &self.environment,
            ),
            ("namespace", &["service.namespace"], &self.namespace),
        ];
        parts
            .into_iter()
            .filter_map(|(field, keys, value)| Some((field, keys, value.as_deref()?)))
    }

    /// The condition on a span.
    pub(crate) fn condition(&self) -> Result<Predicate, PortError> {
        let parts = self
            .parts()
            .map(|(field, keys, value)| condition(field, keys, value));
        Ok(Predicate::all_of(&parts.collect::<Result<Vec<_>, _>>()?))
    }

    /// Whether a resource with these attributes is in the scope.
    pub(crate) fn admits<'a>(&self, attribute: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.parts().all(|(_, keys, value)| {
            let mut own = keys.iter().filter_map(|key| attribute(key));
            own.find(|text| !text.is_empty()).unwrap_or(NONE) == value
        })
    }

    /// The query within this scope. A lone filter holds on the same span, which is many times faster to search for.
    pub(crate) fn narrow(&self, query: Spansets) -> Result<Spansets, PortError> {
        Ok(query.and(self.condition()?.into()))
    }
}

fn condition(field: &str, keys: &[&str], value: &str) -> Result<Predicate, PortError> {
    check_text(field, value)?;
    let any = |test: &str| {
        Vec::from_iter(keys.iter().map(|key| format!("resource.{key} {test}"))).join(" || ")
    };
    let text = match value {
        NONE => format!("!({})", any(r#"> """#)),
        _ => any(&format!("= {}", quoted(value))),
    };
    match parse(&format!("{{ {text} }}")) {
        Ok(Statement::Search(Spansets::Filter(condition))) => Ok(condition),
        _ => Err(PortError::invalid(field, format!("`{field}` is too long"))),
    }
}

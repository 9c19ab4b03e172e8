//! The environment and the namespace to which a question is narrowed.

use spandrel_model::error::PortError;
use spandrel_model::predicate::Predicate;
use spandrel_model::query::{Spansets, Statement};
use spandrel_model::traceql::{parse, quoted};

use super::declared::{Kind, declare};
use super::query::check_text;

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
    /// The conditions on a span.
    pub(crate) fn conditions(&self) -> Result<Vec<Predicate>, PortError> {
        let keys = ["deployment.environment.name", "deployment.environment"];
        let environment = self
            .environment
            .iter()
            .map(|it| condition("environment", &keys, it));
        let namespace = self
            .namespace
            .iter()
            .map(|it| condition("namespace", &["service.namespace"], it));
        environment.chain(namespace).collect()
    }

    /// The query within this scope.
    pub(crate) fn narrow(&self, query: Spansets) -> Result<Spansets, PortError> {
        Ok(self
            .conditions()?
            .into_iter()
            .map(Spansets::from)
            .fold(query, Spansets::and))
    }
}

fn condition(field: &str, keys: &[&str], value: &str) -> Result<Predicate, PortError> {
    check_text(field, value)?;
    let any = |test: &str| {
        Vec::from_iter(keys.iter().map(|key| format!("resource.{key} {test}"))).join(" || ")
    };
    let text = match value {
        "(none)" => format!("!({})", any(r#"> """#)),
        _ => any(&format!("= {}", quoted(value))),
    };
    match parse(&format!("{{ {text} }}")) {
        Ok(Statement::Search(Spansets::Filter(condition))) => Ok(condition),
        _ => Err(PortError::invalid(field, format!("`{field}` is too long"))),
    }
}

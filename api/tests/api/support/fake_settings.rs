//! Settings in memory, for every kind of setting.

use spandrel_model::ids::TenantId;
use spandrel_model::settings::{Kind, Stored, StoredSettings, Update};

#[derive(Clone)]
pub struct FakeSettings(Vec<(Kind, String, Stored)>);

impl Default for FakeSettings {
    fn default() -> Self {
        let settings = [
            (Kind::POLICY, 3, "policies: []"),
            (Kind::RULES, 5, "- {key: user.email, do: hash}\n"),
            (Kind::RETENTION, 0, "604800"),
            (Kind::REPLICATION, 0, "3"),
        ];
        let settings = settings.map(|(kind, version, text)| {
            let text = text.to_owned();
            (kind, String::new(), Stored { version, text })
        });
        Self(settings.into())
    }
}

impl FakeSettings {
    pub fn store(&mut self, update: Update) {
        let (kind, name, version) = (update.kind, update.name, update.replaced.version + 1);
        self.0.retain(|one| one.0 != kind || one.1 != name);
        self.0.extend(
            update
                .text
                .map(|text| (kind, name, Stored { version, text })),
        );
    }
}

impl StoredSettings for FakeSettings {
    fn stored(&self, kind: Kind, name: &str) -> Option<Stored> {
        let found = self.0.iter().find(|one| one.0 == kind && one.1 == name);
        found.map(|one| one.2.clone())
    }

    fn texts(&self, kind: Kind) -> Vec<(&str, &str)> {
        let found = self.0.iter().filter(|one| one.0 == kind);
        found.map(|one| (&*one.1, &*one.2.text)).collect()
    }

    fn tenants(&self) -> Vec<TenantId> {
        vec![TenantId::default()]
    }

    fn has_tenant(&self, _: &TenantId) -> bool {
        true
    }

    fn shards(&self) -> u16 {
        64
    }
}

//! Reads the objects that a reader may see, and collects their problems.

use novacron_model::monitoring::alert::Severity;
use novacron_model::monitoring::problem::HealthProblem;
use novacron_model::{Kind, Object, Project, Scope, key};
use novacron_store::{Snapshot, object};
use uuid::Uuid;

use super::ReadAccess;
use super::symptom::{AlertSelector, Symptom};
use crate::admission::Resource;
use crate::events::display_ref;

pub(super) struct ProblemScan<'a> {
    pub state: &'a Snapshot,
    pub entries: Vec<ProblemEntry>,
    access: &'a dyn ReadAccess,
    projects: Vec<Object<Project>>,
}

/// A problem, and the alerts that would repeat it.
pub(super) struct ProblemEntry {
    pub problem: HealthProblem,
    pub alert: Option<AlertSelector>,
}

impl<'a> ProblemScan<'a> {
    pub fn new(state: &'a Snapshot, access: &'a dyn ReadAccess) -> Self {
        Self { state, entries: Vec::new(), access, projects: object::list(state, None) }
    }

    pub fn add(&mut self, problem: HealthProblem) {
        self.entries.push(ProblemEntry { problem, alert: None });
    }

    /// Adds the symptoms of each visible object of a kind.
    pub fn check<K: Resource, C>(&mut self, symptoms: impl Fn(&Object<K>) -> C)
    where
        C: IntoIterator<Item = Symptom>,
    {
        let state = self.state;
        let with_derived_status = |object: &mut Object<K>| {
            K::complete(state, object);
            symptoms(object)
        };
        self.check_stored::<K, C>(|_| true, with_derived_status);
    }

    /// A cheaper [`Self::check`] for large kinds. It decodes only the objects whose key passes
    /// `is_candidate`, and does not call [`Resource::complete`], which reads other objects.
    pub fn check_stored<K: Kind, C>(
        &mut self,
        is_candidate: impl Fn(&str) -> bool,
        symptoms: impl Fn(&mut Object<K>) -> C,
    ) where
        C: IntoIterator<Item = Symptom>,
    {
        let has_details = self.access.can_see_details(K::DESCRIPTOR.id);

        let mut entries = Vec::new();
        self.visit_matching::<K>(is_candidate, |mut object| {
            for symptom in symptoms(&mut object) {
                if has_details {
                    entries.push(entry(&object, symptom));
                } else if symptom.severity == Severity::Critical {
                    let redacted = Symptom::critical(symptom.reason, "cannot be used");
                    entries.push(entry(&object, redacted));
                }
            }
        });
        self.entries.extend(entries);
    }

    pub fn check_readable<K: Kind>(&mut self) {
        self.visit::<K>(drop);
    }

    /// Visits each visible object of a kind. One that cannot be decoded becomes a problem.
    pub fn visit<K: Kind>(&mut self, visitor: impl FnMut(Object<K>)) {
        self.visit_matching::<K>(|_| true, visitor);
    }

    /// Like [`Self::visit`], for the objects whose key passes `is_candidate`.
    pub fn visit_matching<K: Kind>(
        &mut self,
        is_candidate: impl Fn(&str) -> bool,
        mut visitor: impl FnMut(Object<K>),
    ) {
        let state = self.state;
        for (uid, project) in self.readable_scopes::<K>() {
            let prefix = key::prefix::<K>(uid);
            let records = state.scan(&prefix, &prefix);
            for record in records.filter(|record| record.key.section().is_none()) {
                let name = &record.key.as_str()[prefix.len()..];
                if !is_candidate(record.key.as_str())
                    || !self.access.can_see_object(K::DESCRIPTOR.id, name, record.value.get())
                {
                    continue;
                }

                if let Ok(Some(object)) = object::by_key::<K>(state, record.key.as_str()) {
                    visitor(object);
                } else {
                    // The decoder's message is left out, because it may quote a redacted field.
                    let kind = key::display_kind(K::KIND);
                    let message = format!("{kind} \"{name}\" cannot be read by this version");
                    self.add(HealthProblem::unreadable(message, project.as_deref()));
                }
            }
        }
    }

    /// The UID and name of each project in which the kind may be listed; neither for the cluster.
    fn readable_scopes<K: Kind>(&self) -> Vec<(Option<Uuid>, Option<String>)> {
        let mut scopes = match K::SCOPE {
            Scope::Cluster => vec![(None, None)],
            Scope::Project => self
                .projects
                .iter()
                .map(|project| (Some(project.meta.uid), Some(project.meta.name.clone())))
                .collect(),
        };
        scopes.retain(|(_, project)| self.access.can_list(K::DESCRIPTOR.id, project.as_deref()));
        scopes
    }
}

fn entry<K: Kind>(object: &Object<K>, symptom: Symptom) -> ProblemEntry {
    let reference = object.reference();
    let problem = HealthProblem {
        severity: symptom.severity,
        reason: symptom.reason,
        message: format!("{} {}", display_ref(&reference), symptom.predicate),
        project: reference.project.as_ref().map(ToString::to_string),
        object: Some(reference),
        alert_rule: None,
    };
    ProblemEntry { problem, alert: symptom.alert }
}

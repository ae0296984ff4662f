//! The objects of an nftables table, and the commands that install them in one transaction.

use std::collections::BTreeMap;

/// A chain or a named set.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Definition {
    kind: Kind,
    name: String,
    /// The text after `type`. A chain that other rules jump to has none.
    declaration: Option<String>,
    /// Rules or elements.
    items: Vec<String>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Kind {
    Chain,
    Set,
}

/// A chain that other rules jump to.
pub(super) fn chain(name: &str, rules: &[String]) -> Definition {
    Definition {
        kind: Kind::Chain,
        name: name.to_owned(),
        declaration: None,
        items: rules.to_vec(),
    }
}

/// `hook` is the chain's type, hook and priority.
pub(super) fn base_chain(name: &str, hook: &str, rules: &[String]) -> Definition {
    Definition { declaration: Some(hook.to_owned()), ..chain(name, rules) }
}

pub(super) fn named_set(name: &str, element_type: &str, elements: &[String]) -> Definition {
    Definition { kind: Kind::Set, ..base_chain(name, element_type, elements) }
}

/// Formats an anonymous set, such as `{ 1, 2 }`. It must not be empty. The kernel's time to load
/// a table grows with the square of the number of sets that have several elements.
pub(super) fn set<T: ToString>(items: impl IntoIterator<Item = T>) -> String {
    let items: Vec<String> = items.into_iter().map(|item| item.to_string()).collect();
    format!("{{ {} }}", items.join(", "))
}

impl Definition {
    fn path(&self, table: &str) -> String {
        let kind = if self.kind == Kind::Chain { "chain" } else { "set" };
        format!("{kind} {table} {}", self.name)
    }

    fn create(&self, table: &str) -> String {
        match &self.declaration {
            Some(declaration) => format!("add {} {{ type {declaration}; }}", self.path(table)),
            None => format!("add {}", self.path(table)),
        }
    }

    fn fill(&self, table: &str) -> Vec<String> {
        let Self { kind, name, items, .. } = self;
        match kind {
            Kind::Chain => {
                items.iter().map(|rule| format!("add rule {table} {name} {rule}")).collect()
            }
            Kind::Set if items.is_empty() => Vec::new(),
            Kind::Set => vec![format!("add element {table} {name} {}", set(items))],
        }
    }
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Table {
    /// The family and the name.
    pub name: String,
    pub objects: Vec<Definition>,
}

impl Table {
    /// The script that replaces the table whatever its state. A table without objects is deleted.
    pub fn replace(&self) -> String {
        let name = &self.name;
        let mut commands = vec![format!("add table {name}"), format!("delete table {name}")];
        if !self.objects.is_empty() {
            commands.push(format!("add table {name}"));
        }

        commands.extend(self.objects.iter().map(|object| object.create(name)));
        commands.extend(self.objects.iter().flat_map(|object| object.fill(name)));
        script(&commands)
    }

    /// Whether the output of `nft --handle list table` has as many objects and rules as the table.
    pub fn is_fully_listed(&self, listing: &str) -> bool {
        let chains = self.objects.iter().filter(|object| object.kind == Kind::Chain);
        let rules: usize = chains.map(|chain| chain.items.len()).sum();
        listing.matches("# handle ").count() == 1 + self.objects.len() + rules
    }

    /// The script that rewrites only the objects that differ from those of `before`. If an object
    /// is gone, it replaces the table, because some kernels cannot delete a chain together with
    /// the map that refers to it.
    pub fn update(&self, before: &Self) -> String {
        let mut old: BTreeMap<_, _> = before
            .objects
            .iter()
            .map(|object| ((object.kind, &object.name, &object.declaration), object))
            .collect();

        let mut commands = Vec::new();
        let mut contents = Vec::new();
        for object in &self.objects {
            commands.push(match old.remove(&(object.kind, &object.name, &object.declaration)) {
                Some(old) if old == object => continue,
                Some(_) => format!("flush {}", object.path(&self.name)),
                None => object.create(&self.name),
            });
            contents.extend(object.fill(&self.name));
        }

        // All objects are created before any is filled, because rules refer to other objects.
        if old.is_empty() { script(&commands) + &script(&contents) } else { self.replace() }
    }
}

fn script(commands: &[String]) -> String {
    commands.iter().flat_map(|command| [command.as_str(), "\n"]).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_update_rewrites_only_changed_objects_unless_one_is_gone() {
        let table = |chains: &[(&str, &str)]| Table {
            name: "inet t".to_owned(),
            objects: chains.iter().map(|(name, rule)| chain(name, &[(*rule).to_owned()])).collect(),
        };
        let before = table(&[("a", "drop"), ("b", "drop")]);
        let after = table(&[("a", "drop"), ("b", "jump c"), ("c", "accept")]);
        let expected = "flush chain inet t b\nadd chain inet t c\n\
                        add rule inet t b jump c\nadd rule inet t c accept\n";
        assert_eq!(after.update(&before), expected);
        assert_eq!(after.update(&after), "");
        assert_eq!(before.update(&after), before.replace());
    }
}

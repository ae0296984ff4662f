//! Collects a user's groups, level by level: those that list the user, then those that list these.
//!
//! This needs neither `memberOf`, which OpenLDAP has only with an overlay, nor `tokenGroups`, which
//! Active Directory shows only to privileged accounts.

use std::collections::BTreeMap;

use ldap3::Scope;
use novacron_model::{Error, Result};

use crate::connection::Search;
use crate::entry::{Entry, equals};
use crate::{Directory, UserEntry};

const GROUPS_MAX: usize = 5_000;
const DEPTH_MAX: usize = 32;
const CONDITIONS_PER_SEARCH: usize = 50;

#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DirectoryGroup {
    pub dn: String,
    /// `sAMAccountName` in Active Directory, where it is unique, and `cn` elsewhere.
    pub name: String,
}

impl DirectoryGroup {
    /// The names that role mappings can use for these groups. A name that could be taken for a DN
    /// is left out, because its group could pose as another.
    pub fn identifiers(groups: Vec<Self>) -> Vec<String> {
        let (mut names, dns): (Vec<_>, Vec<_>) =
            groups.into_iter().map(|group| (group.name, group.dn)).unzip();
        names.retain(|name| !name.is_empty() && !name.contains('='));
        names.extend(dns);
        names
    }
}

impl Directory {
    /// The user's direct and nested groups, sorted by DN.
    pub async fn groups(&mut self, found: &UserEntry) -> Result<Vec<DirectoryGroup>> {
        let is_active_directory = self.schema.is_active_directory;
        let name_attribute = if is_active_directory { "sAMAccountName" } else { "cn" };

        let mut groups = BTreeMap::new();
        let mut conditions = self.lists(&found.user.dn);
        conditions.extend(self.implicit_groups(&found.entry));
        for _ in 0..DEPTH_MAX {
            let mut next = Vec::new();
            for batch in conditions.chunks(CONDITIONS_PER_SEARCH) {
                let search = Search {
                    base: &self.schema.group_base,
                    scope: Scope::Subtree,
                    filter: &format!("(|{})", batch.concat()),
                    attributes: &[name_attribute, "groupType"],
                    limit: GROUPS_MAX + 1,
                };
                let entries = self.connection.search(search).await?;
                let is_cut_short = entries.len() > GROUPS_MAX;

                for entry in entries {
                    // Users can often join or create distribution groups on their own.
                    if is_active_directory && !is_security_group(&entry) {
                        continue;
                    }
                    let name = entry.text(name_attribute).unwrap_or_default().to_owned();
                    // Only a new group is followed, so a cycle of groups ends.
                    if groups.insert(entry.dn.clone(), name).is_none() {
                        next.extend(self.lists(&entry.dn));
                    }
                }

                if is_cut_short || groups.len() > GROUPS_MAX {
                    let message = format!("the user is in more than {GROUPS_MAX} groups");
                    return Err(Error::conflict(message).hint("narrow the group base"));
                }
            }

            if next.is_empty() {
                return Ok(groups
                    .into_iter()
                    .map(|(dn, name)| DirectoryGroup { dn, name })
                    .collect());
            }
            conditions = next;
        }

        Err(Error::conflict(format!(
            "the user's groups are nested {DEPTH_MAX} or more levels deep"
        )))
    }

    /// The conditions for a group that lists this entry.
    fn lists(&self, dn: &str) -> Vec<String> {
        let mut conditions = vec![equals("member", dn)];
        if !self.schema.is_active_directory {
            conditions.push(equals("uniqueMember", dn));
        }
        conditions
    }

    /// The conditions for groups that do not list the user's DN: the primary group and POSIX groups.
    fn implicit_groups(&self, user: &Entry) -> Vec<String> {
        if self.schema.is_active_directory {
            return primary_group_sid(user)
                .map(|sid| equals("objectSid", sid))
                .into_iter()
                .collect();
        }

        let primary = user.text("gidNumber").map(|gid| equals("gidNumber", gid));
        let listed = user.text("uid").map(|uid| equals("memberUid", uid));
        let conditions = primary.into_iter().chain(listed);
        conditions.map(|condition| format!("(&(objectClass=posixGroup){condition})")).collect()
    }
}

/// `GROUP_TYPE_SECURITY_ENABLED` is the sign bit of `groupType`.
fn is_security_group(group: &Entry) -> bool {
    group.number("groupType").is_some_and(|flags| flags & 0x8000_0000 != 0)
}

/// The user's SID with `primaryGroupID` as its last part (MS-DTYP, section 2.4.2.2).
fn primary_group_sid(user: &Entry) -> Option<Vec<u8>> {
    let relative_id = u32::try_from(user.number("primaryGroupID")?).ok()?;
    let (domain, _) = user.bytes("objectSid")?.split_last_chunk::<4>()?;
    Some([domain, &relative_id.to_le_bytes()[..]].concat())
}

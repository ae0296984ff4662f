//! Voter selection.

use std::collections::BTreeSet;

use novacron_control::cluster::member::{Candidate, voters};
use novacron_model::cluster::member::MemberRole;
use proptest::prelude::*;

/// Parses members, numbered from 1: `a`uto, `v`oter, `w`itness or wor`k`er. A digit after the
/// letter is the zone, and `!` marks an unreachable member.
fn members(text: &str) -> Vec<Candidate<'_>> {
    let mut members: Vec<Candidate<'_>> = Vec::new();
    for (position, letter) in text.char_indices() {
        let role = match letter {
            'a' => MemberRole::Auto,
            'v' => MemberRole::Voter,
            'w' => MemberRole::Witness,
            'k' => MemberRole::Worker,
            '!' => {
                members.last_mut().unwrap().reachable = false;
                continue;
            }
            _ => {
                members.last_mut().unwrap().zone = Some(&text[position..=position]);
                continue;
            }
        };
        let number = members.len() as u64 + 1;
        members.push(Candidate { number, role, zone: None, reachable: true });
    }
    members
}

#[test]
fn voters_fit_the_cluster() {
    for (cluster, current, wanted) in [
        ("a", &[1][..], &[1][..]),
        ("a", &[], &[1]),
        ("aa", &[1], &[1]),
        ("av", &[1], &[1, 2]),
        ("vv", &[1], &[1, 2]),
        ("vw", &[1], &[1, 2]),
        ("aw", &[1], &[1, 2]),
        ("aaw", &[1], &[1, 2, 3]),
        ("aaa", &[1], &[1, 2, 3]),
        ("aaaa", &[2], &[1, 2, 3]),
        ("aaaaa", &[1, 2, 3], &[1, 2, 3, 4, 5]),
        ("aaaaaaaaa", &[], &[1, 2, 3, 4, 5, 6, 7]),
        ("akkkk", &[1], &[1]),
        ("kaaka", &[2], &[2, 3, 5]),
        ("vvvv", &[1], &[1, 2, 3, 4]),
        ("vvvva", &[1], &[1, 2, 3, 4, 5]),
        // Voters keep their vote; other members get one only if they are reachable.
        ("aa!aa", &[1, 2, 3], &[1, 2, 3]),
        ("aaa!", &[1], &[1]),
        ("aaa!a", &[1], &[1, 2, 4]),
        ("av!", &[1], &[1]),
        // When the voter set shrinks, unreachable voters are removed first.
        ("a!aak", &[1, 2, 3, 4], &[1, 2, 3]),
        ("a!aaa", &[1, 2, 3, 4, 5], &[2, 3, 4]),
        // Zones.
        ("a1a1a1a2a3", &[], &[1, 2, 3, 4, 5]),
        ("a1a1a2a3", &[], &[1, 3, 4]),
        ("a1a1a1a2", &[1], &[1, 2, 4]),
        ("a1a1a2a3", &[1, 2, 3], &[1, 3, 4]),
        ("a1!a1a2a3", &[1, 2, 3], &[2, 3, 4]),
        ("a1a1a2a3!", &[1, 2, 3], &[1, 2, 3]),
        ("v1v1a2a3", &[1, 2, 3], &[1, 2, 3]),
        ("a1a1a2a2", &[1, 2, 3], &[1, 2, 3]),
        ("a1a1a1a", &[1, 2, 3], &[1, 2, 3]),
        // If no member is eligible, the current voters stay.
        ("kk", &[1], &[1]),
        ("", &[1], &[1]),
    ] {
        let current = current.iter().copied().collect();
        let chosen: Vec<u64> = voters(&members(cluster), &current).into_iter().collect();
        assert_eq!(chosen, wanted, "{cluster} after {current:?}");
    }
}

fn candidates() -> impl Strategy<Value = Vec<Candidate<'static>>> {
    let role = prop_oneof![
        6 => Just(MemberRole::Auto),
        1 => Just(MemberRole::Voter),
        1 => Just(MemberRole::Witness),
        2 => Just(MemberRole::Worker),
    ];
    let zone = proptest::option::of(proptest::sample::select(vec!["a", "b", "c"]));
    let member = (role, zone, proptest::bool::weighted(0.8));
    proptest::collection::vec(member, 1..12).prop_map(|member| {
        let numbered = member.into_iter().zip(1..);
        let candidate =
            |((role, zone, reachable), number)| Candidate { number, role, zone, reachable };
        numbered.map(candidate).collect()
    })
}

proptest! {
    #[test]
    fn voter_set_is_small_odd_and_stable(
        members in candidates(),
        current in proptest::collection::btree_set(1_u64..12, 0..8),
    ) {
        let chosen = voters(&members, &current);
        let eligible: Vec<&Candidate<'_>> = members
            .iter()
            .filter(|it| it.role.may_vote() && (it.reachable || current.contains(&it.number)))
            .collect();
        if eligible.is_empty() {
            prop_assert_eq!(&chosen, &current);
            return Ok(());
        }
        prop_assert!(!chosen.is_empty() && chosen.len() <= 7);
        let mandatory: BTreeSet<u64> =
            eligible.iter().filter(|it| it.role.must_vote()).map(|it| it.number).collect();
        let optional: BTreeSet<u64> =
            eligible.iter().filter(|it| !it.role.must_vote()).map(|it| it.number).collect();
        let is_eligible = |number: &u64| mandatory.contains(number) || optional.contains(number);
        prop_assert!(chosen.iter().all(is_eligible));
        prop_assert!(mandatory.len() > 7 || mandatory.is_subset(&chosen));
        let witnesses = |set: &BTreeSet<u64>| {
            set.iter().all(|number| {
                members.iter().any(|it| it.number == *number && it.role == MemberRole::Witness)
            })
        };
        prop_assert!(optional.is_empty() || mandatory.len() >= 7 || !witnesses(&chosen));
        // The count is odd, unless only mandatory voters vote or they needed one more.
        let padded = mandatory.len() == 1 || (!mandatory.is_empty() && witnesses(&mandatory));
        prop_assert!(chosen.len() % 2 == 1 || chosen.is_subset(&mandatory) || padded);
        // Voters keep their vote, except to make way for mandatory voters, a smaller set or a zone
        // with fewer voters.
        let before: BTreeSet<u64> =
            eligible.iter().map(|it| it.number).filter(|it| current.contains(it)).collect();
        let new = mandatory.difference(&before).count();
        if chosen.len() >= before.len() + new {
            let votes = |zone: Option<&str>| {
                eligible.iter().filter(|it| it.zone == zone && chosen.contains(&it.number)).count()
            };
            let added = eligible.iter()
                .filter(|it| chosen.contains(&it.number) && !before.contains(&it.number));
            let dropped = eligible.iter()
                .filter(|it| before.contains(&it.number) && !chosen.contains(&it.number));
            for removed in dropped {
                let gains = |it: &&Candidate<'_>| {
                    it.zone != removed.zone && votes(it.zone) <= votes(removed.zone) + 1
                };
                prop_assert!(removed.zone.is_some() && votes(removed.zone) > 0);
                prop_assert!(added.clone().any(gains));
            }
        }
        // The result is stable and independent of the order of members.
        let mut reversed = members.clone();
        reversed.reverse();
        prop_assert_eq!(&voters(&reversed, &current), &chosen);
        prop_assert_eq!(&voters(&members, &chosen), &chosen);
    }
}

//! A linearizability checker. It compares the clients' operations with the store's final order of
//! writes. Every write appends its id to a stream, and a read returns the stream's length.
//!
//! This is linearizability of an append-only list (Herlihy and Wing, 1990): each operation takes
//! effect at one point between its invocation and its response.

use std::collections::BTreeMap;

/// Logical time: the number of earlier invocations and responses.
type Moment = u64;

#[derive(Debug, Default)]
pub struct History {
    now: Moment,
    writes: BTreeMap<u64, Write>,
    reads: Vec<Read>,
}

#[derive(Debug)]
struct Write {
    invoked: Moment,
    outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// Unknown to the client: it may take effect at any time, or never.
    Open,
    Done(Moment),
    /// It certainly had no effect.
    Refused,
}

#[derive(Debug)]
struct Read {
    invoked: Moment,
    returned: Moment,
    /// How many writes it saw.
    length: usize,
}

impl History {
    pub fn moment(&mut self) -> Moment {
        self.now += 1;
        self.now
    }

    pub fn invoke(&mut self, id: u64) {
        let invoked = self.moment();
        self.writes.insert(id, Write { invoked, outcome: Outcome::Open });
    }

    pub fn done(&mut self, id: u64) {
        let now = self.moment();
        self.set_outcome(id, Outcome::Done(now));
    }

    pub fn refused(&mut self, id: u64) {
        self.set_outcome(id, Outcome::Refused);
    }

    fn set_outcome(&mut self, id: u64, outcome: Outcome) {
        self.writes.get_mut(&id).expect("was asked").outcome = outcome;
    }

    pub fn read(&mut self, invoked: Moment, length: usize) {
        let returned = self.moment();
        self.reads.push(Read { invoked, returned, length });
    }

    pub fn done_writes(&self) -> usize {
        let done = |write: &&Write| matches!(write.outcome, Outcome::Done(_));
        self.writes.values().filter(done).count()
    }

    /// Checks that this order of writes explains every response.
    pub fn check(&self, order: &[u64]) -> Result<(), String> {
        self.check_writes(order)?;
        self.reads.iter().try_for_each(|read| self.check_read(read, order))?;
        let mut reads: Vec<&Read> = self.reads.iter().collect();
        reads.sort_by_key(|read| read.returned);
        for (n, later) in reads.iter().enumerate() {
            let before = reads[..n].iter().filter(|earlier| earlier.returned < later.invoked);
            if let Some(earlier) = before.max_by_key(|earlier| earlier.length)
                && earlier.length > later.length
            {
                return Err(format!("time went back between reads: {earlier:?}, then {later:?}"));
            }
        }
        Ok(())
    }

    fn check_writes(&self, order: &[u64]) -> Result<(), String> {
        let mut positions = BTreeMap::new();
        let mut latest_invoked = 0;
        for (position, id) in order.iter().enumerate() {
            let write = self.writes.get(id).ok_or_else(|| format!("nobody asked for {id}"))?;
            if let Some(first) = positions.insert(*id, position) {
                return Err(format!("write {id} appears at {first} and at {position}"));
            }
            match write.outcome {
                Outcome::Refused => return Err(format!("write {id} was refused and is there")),
                Outcome::Done(returned) if returned < latest_invoked => {
                    return Err(format!(
                        "write {id} is ordered after one invoked after it returned"
                    ));
                }
                _ => latest_invoked = latest_invoked.max(write.invoked),
            }
        }
        self.check_kept(order)
    }

    /// Whether it has all writes that were acknowledged.
    pub fn check_kept(&self, order: &[u64]) -> Result<(), String> {
        let lost = self
            .writes
            .iter()
            .find(|(id, write)| matches!(write.outcome, Outcome::Done(_)) && !order.contains(id));
        lost.map_or(Ok(()), |(id, _)| Err(format!("write {id} was acknowledged and is lost")))
    }

    fn check_read(&self, read: &Read, order: &[u64]) -> Result<(), String> {
        let (seen, unseen) = order
            .split_at_checked(read.length)
            .ok_or_else(|| format!("{read:?} saw more than there is"))?;
        let early = seen.iter().find(|id| self.writes[*id].invoked > read.returned);
        let missed = unseen.iter().find(|id| {
            matches!(self.writes[*id].outcome, Outcome::Done(returned) if returned < read.invoked)
        });
        match (early, missed) {
            (None, None) => Ok(()),
            (Some(id), _) => Err(format!("{read:?} saw write {id} before it was asked for")),
            (_, Some(id)) => Err(format!("{read:?} is stale: it missed write {id}")),
        }
    }
}

#[test]
fn checker_rejects_non_linearizable_histories() {
    let mut history = History::default();
    history.invoke(1);
    history.done(1);
    history.invoke(2);
    let invoked = history.moment();
    history.read(invoked, 1);
    history.done(2);
    history.invoke(3);
    history.refused(3);
    history.invoke(4);
    assert_eq!(history.check(&[1, 2]), Ok(()));
    assert_eq!(history.check(&[1, 2, 4]), Ok(()), "what is open may have happened");
    for (order, why) in [
        (vec![2, 1], "ordered after one invoked after"),
        (vec![1], "acknowledged and is lost"),
        (vec![1, 2, 3], "refused and is there"),
        (vec![1, 2, 1], "appears at 0 and at 2"),
        (vec![1, 2, 9], "nobody asked"),
    ] {
        let message = history.check(&order).unwrap_err();
        assert!(message.contains(why), "{order:?}: {message}");
    }
    let invoked = history.moment();
    history.read(invoked, 1);
    assert!(history.check(&[1, 2]).unwrap_err().contains("stale"));
}

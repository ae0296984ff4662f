//! What clients asked and heard, in the order in which it happened, held
//! against the one order that the store has in the end. Every write appends its id to a stream, so
//! the stream is that order, and a read tells how much of it there was.
//!
//! That is linearizability of a list that only grows (Herlihy and Wing, 1990): each operation seems to
//! happen at one moment between question and answer.

use std::collections::BTreeMap;

/// A moment: how many questions and answers there were before it.
type Moment = u64;

#[derive(Debug, Default)]
pub struct History {
    now: Moment,
    writes: BTreeMap<u64, Write>,
    reads: Vec<Read>,
}

#[derive(Debug)]
struct Write {
    asked: Moment,
    outcome: Outcome,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Outcome {
    /// Not known to the client: it may come to pass at any time, or never.
    Open,
    Done(Moment),
    /// Certainly nothing came of it.
    Refused,
}

#[derive(Debug)]
struct Read {
    asked: Moment,
    answered: Moment,
    /// How many writes it saw.
    length: usize,
}

impl History {
    pub fn moment(&mut self) -> Moment {
        self.now += 1;
        self.now
    }

    pub fn asks(&mut self, id: u64) {
        let asked = self.moment();
        self.writes.insert(id, Write { asked, outcome: Outcome::Open });
    }

    pub fn done(&mut self, id: u64) {
        let now = self.moment();
        self.settle(id, Outcome::Done(now));
    }

    pub fn refused(&mut self, id: u64) {
        self.settle(id, Outcome::Refused);
    }

    fn settle(&mut self, id: u64, outcome: Outcome) {
        self.writes.get_mut(&id).expect("was asked").outcome = outcome;
    }

    pub fn read(&mut self, asked: Moment, length: usize) {
        let answered = self.moment();
        self.reads.push(Read { asked, answered, length });
    }

    pub fn done_writes(&self) -> usize {
        let done = |write: &&Write| matches!(write.outcome, Outcome::Done(_));
        self.writes.values().filter(done).count()
    }

    /// Whether this order of writes explains all that clients heard.
    pub fn check(&self, order: &[u64]) -> Result<(), String> {
        self.check_writes(order)?;
        self.reads.iter().try_for_each(|read| self.check_read(read, order))?;
        let mut reads: Vec<&Read> = self.reads.iter().collect();
        reads.sort_by_key(|read| read.answered);
        for (n, later) in reads.iter().enumerate() {
            let before = reads[..n].iter().filter(|earlier| earlier.answered < later.asked);
            if let Some(earlier) = before.max_by_key(|earlier| earlier.length)
                && earlier.length > later.length
            {
                return Err(format!("time went back between reads: {earlier:?}, then {later:?}"));
            }
        }
        Ok(())
    }

    fn check_writes(&self, order: &[u64]) -> Result<(), String> {
        let mut places = BTreeMap::new();
        let mut latest_asked = 0;
        for (place, id) in order.iter().enumerate() {
            let write = self.writes.get(id).ok_or_else(|| format!("nobody asked for {id}"))?;
            if let Some(first) = places.insert(*id, place) {
                return Err(format!("write {id} stands at {first} and at {place}"));
            }
            match write.outcome {
                Outcome::Refused => return Err(format!("write {id} was refused and is there")),
                Outcome::Done(answered) if answered < latest_asked => {
                    return Err(format!("write {id} stands behind one asked for after its answer"));
                }
                _ => latest_asked = latest_asked.max(write.asked),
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
        let early = seen.iter().find(|id| self.writes[*id].asked > read.answered);
        let missed = unseen.iter().find(|id| {
            matches!(self.writes[*id].outcome, Outcome::Done(answered) if answered < read.asked)
        });
        match (early, missed) {
            (None, None) => Ok(()),
            (Some(id), _) => Err(format!("{read:?} saw write {id} before it was asked for")),
            (_, Some(id)) => Err(format!("{read:?} is stale: it missed write {id}")),
        }
    }
}

#[test]
fn the_oracle_tells_truth_from_lies() {
    let mut history = History::default();
    history.asks(1);
    history.done(1);
    history.asks(2);
    let asked = history.moment();
    history.read(asked, 1);
    history.done(2);
    history.asks(3);
    history.refused(3);
    history.asks(4);
    assert_eq!(history.check(&[1, 2]), Ok(()));
    assert_eq!(history.check(&[1, 2, 4]), Ok(()), "what is open may have happened");
    for (order, why) in [
        (vec![2, 1], "behind one asked for after"),
        (vec![1], "acknowledged and is lost"),
        (vec![1, 2, 3], "refused and is there"),
        (vec![1, 2, 1], "stands at 0 and at 2"),
        (vec![1, 2, 9], "nobody asked"),
    ] {
        let said = history.check(&order).unwrap_err();
        assert!(said.contains(why), "{order:?}: {said}");
    }
    let asked = history.moment();
    history.read(asked, 1);
    assert!(history.check(&[1, 2]).unwrap_err().contains("stale"));
}

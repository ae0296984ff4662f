//! Sets of a host's CPUs.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

use crate::error::{Code, Error, Result};

/// The highest valid CPU number; Linux supports at most 8,192 CPUs.
const NUMBER_MAX: u32 = 8191;

/// A set of CPU numbers in the kernel's list format: `0-3,8`.
#[derive(
    Clone, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(try_from = "String", into = "String")]
#[schema(value_type = String, example = "0-3,8")]
pub struct CpuSet(BTreeSet<u32>);

impl CpuSet {
    pub const fn new() -> Self {
        Self(BTreeSet::new())
    }

    pub fn one(cpu: u32) -> Self {
        Self(BTreeSet::from([cpu]))
    }

    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub fn count(&self) -> u32 {
        u32::try_from(self.0.len()).unwrap_or(u32::MAX)
    }

    pub fn contains(&self, cpu: u32) -> bool {
        self.0.contains(&cpu)
    }

    /// Iterates in ascending order.
    pub fn iter(&self) -> impl Iterator<Item = u32> + '_ {
        self.0.iter().copied()
    }

    #[must_use]
    pub fn and(&self, other: &Self) -> Self {
        Self(&self.0 & &other.0)
    }

    #[must_use]
    pub fn or(&self, other: &Self) -> Self {
        Self(&self.0 | &other.0)
    }

    #[must_use]
    pub fn without(&self, other: &Self) -> Self {
        Self(&self.0 - &other.0)
    }
}

impl FromIterator<u32> for CpuSet {
    fn from_iter<I: IntoIterator<Item = u32>>(cpus: I) -> Self {
        Self(cpus.into_iter().collect())
    }
}

impl fmt::Display for CpuSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut rest = self.0.iter().copied().peekable();
        let mut separator = "";
        while let Some(first) = rest.next() {
            let mut last = first;
            while let Some(next) = rest.next_if_eq(&(last + 1)) {
                last = next;
            }

            write!(f, "{separator}{first}")?;
            if last > first {
                write!(f, "-{last}")?;
            }
            separator = ",";
        }
        Ok(())
    }
}

impl fmt::Debug for CpuSet {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "\"{self}\"")
    }
}

impl FromStr for CpuSet {
    type Err = Error;

    fn from_str(text: &str) -> Result<Self> {
        let invalid = || {
            Error::new(Code::Invalid, format!("\"{text}\" is not a CPU list"))
                .hint("write numbers and ranges, such as 0-3,8")
        };
        let number = |text: &str| {
            text.parse::<u32>().ok().filter(|number| *number <= NUMBER_MAX).ok_or_else(invalid)
        };

        let mut cpus = BTreeSet::new();
        for range in text.trim().split(',').filter(|_| !text.trim().is_empty()) {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            let numbers = number(first)?..=number(last)?;
            if numbers.is_empty() {
                return Err(invalid());
            }
            cpus.extend(numbers);
        }
        Ok(Self(cpus))
    }
}

impl TryFrom<String> for CpuSet {
    type Error = Error;

    fn try_from(text: String) -> Result<Self> {
        text.parse()
    }
}

impl From<CpuSet> for String {
    fn from(cpus: CpuSet) -> Self {
        cpus.to_string()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cpu_sets_use_the_kernel_list_format() {
        for text in ["", "0", "0-3", "0-3,8", "1,3,5-6"] {
            let cpus: CpuSet = text.parse().unwrap();
            assert_eq!(cpus.to_string(), text);
            let wire = serde_json::to_string(&cpus).unwrap();
            assert_eq!(wire, format!("\"{text}\""));
            assert_eq!(serde_json::from_str::<CpuSet>(&wire).unwrap(), cpus);
        }
        assert_eq!("0-1,2,1".parse::<CpuSet>().unwrap().to_string(), "0-2");
        assert_eq!("0-1\n".parse::<CpuSet>().unwrap().count(), 2, "as read from a file");
        for text in ["x", "1-", "-", "1,,2", "3-1", "0-4294967295"] {
            text.parse::<CpuSet>().unwrap_err();
        }
    }
}

//! The speed class and the price of a pool.

use serde::{Deserialize, Serialize};
use utoipa::ToSchema;

const MILLIONTHS: f64 = 1_000_000.0;
const COST_MAX: f64 = 1_000_000.0;

/// The speed class of a pool, fastest first.
#[derive(
    Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, ToSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum PoolTier {
    Hot,
    Warm,
    Cold,
}

impl PoolTier {
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Hot => "hot",
            Self::Warm => "warm",
            Self::Cold => "cold",
        }
    }
}

/// A price per GiB and month, with six decimal places. In JSON it is a number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(try_from = "f64", into = "f64")]
pub struct PoolCost(u64);

impl PoolCost {
    /// `None` unless the price is between 0 and 1,000,000.
    #[expect(clippy::cast_possible_truncation, clippy::cast_sign_loss, reason = "it is in range")]
    pub fn new(per_gib_month: f64) -> Option<Self> {
        let millionths = (per_gib_month * MILLIONTHS).round();
        (0.0..=COST_MAX).contains(&per_gib_month).then_some(Self(millionths as u64))
    }

    #[expect(clippy::cast_precision_loss, reason = "the value is below 2^53")]
    pub fn per_gib_month(self) -> f64 {
        self.0 as f64 / MILLIONTHS
    }
}

impl TryFrom<f64> for PoolCost {
    type Error = &'static str;

    fn try_from(price: f64) -> Result<Self, Self::Error> {
        Self::new(price).ok_or("the cost must be between 0 and 1000000")
    }
}

impl From<PoolCost> for f64 {
    fn from(cost: PoolCost) -> Self {
        cost.per_gib_month()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_cost_is_a_number_that_survives_a_round_trip() {
        let cost: PoolCost = serde_json::from_str("0.07").unwrap();
        assert_eq!(serde_json::to_string(&cost).unwrap(), "0.07");
        assert!(serde_json::from_str::<PoolCost>("-1").is_err());
        assert_eq!(PoolCost::new(f64::NAN), None);
    }
}

//! Divides the size limit of a fetch response among its partitions (KIP-74).

/// The size limit for reading one partition in a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReadLimit {
    /// The maximum number of bytes to return. Only complete batches are returned.
    pub bytes_max: usize,
    /// Whether to return the first batch even if it exceeds `bytes_max`, so that the consumer can make
    /// progress.
    pub at_least_one_batch: bool,
}

/// The remaining capacity of a fetch response, in bytes.
///
/// Only the first partition that has records may exceed the limits, and only with one batch. For fairness,
/// [`super::FetchSet`] moves partitions that returned records to the end of the read order.
#[derive(Clone, Copy, Debug)]
pub struct FetchBudget {
    remaining: usize,
    is_response_empty: bool,
}

impl FetchBudget {
    /// Creates a budget of the request's `max_bytes` or the broker's `fetch.max.bytes`, whichever is smaller.
    pub fn new(request_bytes_max: i32, broker_bytes_max: usize) -> Self {
        let request_bytes_max = usize::try_from(request_bytes_max).unwrap_or(0);
        Self { remaining: request_bytes_max.min(broker_bytes_max), is_response_empty: true }
    }

    /// Returns the read limit for the next partition in a fetch: the smaller of its `partition_max_bytes` and
    /// the response's remaining capacity. While the response has no records, one batch may exceed that limit.
    pub fn limit(&self, partition_bytes_max: i32) -> ReadLimit {
        let partition_bytes_max = usize::try_from(partition_bytes_max).unwrap_or(0);
        ReadLimit {
            bytes_max: partition_bytes_max.min(self.remaining),
            at_least_one_batch: self.is_response_empty,
        }
    }

    /// Deducts the bytes that a partition returned from the remaining capacity of the fetch response.
    pub fn spend(&mut self, bytes: usize) {
        self.remaining = self.remaining.saturating_sub(bytes);
        self.is_response_empty &= bytes == 0;
    }

    /// Whether the fetch response already has records and no remaining capacity, so that no further partition
    /// can return records.
    pub const fn is_exhausted(&self) -> bool {
        self.remaining == 0 && !self.is_response_empty
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_first_batch_may_exceed_the_limits() {
        let mut budget = FetchBudget::new(100, 1000);
        assert_eq!(budget.limit(50), ReadLimit { bytes_max: 50, at_least_one_batch: true });
        budget.spend(0);
        assert_eq!(
            budget.limit(50),
            ReadLimit { bytes_max: 50, at_least_one_batch: true },
            "an empty read does not use the exception for the first batch"
        );
        budget.spend(70);
        assert_eq!(budget.limit(50), ReadLimit { bytes_max: 30, at_least_one_batch: false });
        budget.spend(30);
        assert!(budget.is_exhausted());
        assert_eq!(budget.limit(50), ReadLimit { bytes_max: 0, at_least_one_batch: false });
    }

    #[test]
    fn a_large_first_batch_spends_everything() {
        let mut budget = FetchBudget::new(100, 1000);
        budget.spend(5000);
        assert!(budget.is_exhausted());
    }

    #[test]
    fn negative_limits_become_zero_and_the_broker_limit_applies() {
        assert_eq!(
            FetchBudget::new(-1, 1000).limit(-1),
            ReadLimit { bytes_max: 0, at_least_one_batch: true }
        );
        assert_eq!(
            FetchBudget::new(i32::MAX, 1000).limit(i32::MAX).bytes_max,
            1000,
            "the broker's limit applies"
        );
    }
}

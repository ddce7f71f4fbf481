//! Removes the steps that a drill's failure does not depend on.

/// Returns a reduced list of steps that still fails. Each attempt runs a whole drill, so this removes long ranges
/// first, and makes only one pass over single steps.
pub(super) fn shrink<T: Clone>(mut steps: Vec<T>, mut fails: impl FnMut(&[T]) -> bool) -> Vec<T> {
    let mut range_len = steps.len().div_ceil(2);
    while range_len > 0 {
        let mut start = 0;
        while start < steps.len() {
            let mut fewer = steps.clone();
            fewer.drain(start..steps.len().min(start + range_len));
            if fails(&fewer) {
                steps = fewer;
            } else {
                start += range_len;
            }
        }
        range_len /= 2;
    }
    steps
}

#[test]
fn the_steps_that_a_failure_needs_remain_in_their_order() {
    for needed in [vec![], vec![0], vec![11], vec![2, 3, 9], Vec::from_iter(0..12)] {
        let mut attempts = 0;
        let fails = |steps: &[i32]| {
            attempts += 1;
            needed.iter().all(|step| steps.contains(step))
        };
        assert_eq!(shrink(Vec::from_iter(0..12), fails), needed);
        assert!(attempts <= 18, "{attempts} attempts for {needed:?}");
    }
}

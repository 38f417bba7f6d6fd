//! Bisection on a logarithmic scale, which suits rates, flows and factors.

/// The geometric mean of two values, unless they are already within the factor `resolution` of each other.
pub(crate) fn midpoint(one: f64, other: f64, resolution: f64) -> Option<f64> {
    (one.max(other) / one.min(other) > resolution).then(|| (one * other).sqrt())
}

/// The same for flows. It is also `None` if no flow lies between the two.
pub(crate) fn flow_between(one: u16, other: u16, resolution: f64) -> Option<u16> {
    let middle = midpoint(one.into(), other.into(), resolution)?.round() as u16;
    (middle != one && middle != other).then_some(middle)
}

/// Narrows the gap between a value that passes and one that fails to `resolution`, and returns its passing end.
pub(crate) fn last_passing<E>(
    mut passing: f64,
    mut failing: f64,
    resolution: f64,
    mut passes: impl FnMut(f64) -> Result<bool, E>,
) -> Result<f64, E> {
    while let Some(middle) = midpoint(passing, failing, resolution) {
        if passes(middle)? {
            passing = middle;
        } else {
            failing = middle;
        }
    }
    Ok(passing)
}

#[cfg(test)]
mod tests {
    use std::convert::Infallible;

    use super::*;

    #[test]
    fn finds_an_edge_from_either_side() {
        let below = last_passing(1.0, 1e6, 1.01, |x| Ok::<_, Infallible>(x <= 700.0)).unwrap();
        assert!((693.0..=700.0).contains(&below), "{below}");
        let above = last_passing(1e6, 1.0, 1.01, |x| Ok::<_, Infallible>(x >= 700.0)).unwrap();
        assert!((700.0..=707.0).contains(&above), "{above}");
    }

    #[test]
    fn flows_are_new_and_distinct() {
        assert_eq!(flow_between(100, 4, 1.02), Some(20));
        assert_eq!(flow_between(3, 4, 1.02), None);
        assert_eq!(flow_between(100, 150, 1.8), None);
    }
}

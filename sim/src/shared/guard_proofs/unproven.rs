//! The guards of which no simulator reliably reaches both outcomes. This list may only shrink: a new guard needs
//! a fault that exercises it.

use highwater_core::guard::Guard;

/// The unproven guards, grouped by the reason why no run reaches one of their outcomes.
pub(super) const UNPROVEN_GUARDS: &[(&str, &[Guard])] = &[];

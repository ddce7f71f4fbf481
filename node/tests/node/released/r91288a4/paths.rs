//! Paths of stable items that this release added.

same_item!(highwater_test::Selector);

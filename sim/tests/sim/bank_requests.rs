//! PLACEHOLDER
#![cfg(madsim)]

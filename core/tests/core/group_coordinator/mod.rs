//! The group coordinator from outside: stories as scripts, and properties of random mixes.

mod assigned;
mod cell;
mod properties;
mod script;
mod share_text;
mod streams;
mod text;

//! Integration tests of the broker library on a real disk.

mod data_dir;
mod log;
mod log_cleaner;
mod log_space;
mod threads;

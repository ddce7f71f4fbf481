//! The broker as a library, on a real disk.

mod data_dir;
mod log;
mod log_cleaner;
mod log_space;
mod threads;

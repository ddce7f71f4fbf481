//! Advice in the terms of a client's library. Those that we do not recognise get the terms of Java and librdkafka.

use crate::trouble::library::Library;

/// How a program learns that a write has failed.
pub(super) const fn check_writes(library: Library) -> &'static str {
    match library {
        Library::KafkaJs => "Await each send(), and do not swallow its error.",
        Library::FranzGo | Library::Sarama => "Wait for the result of each write, and check its error.",
        Library::Unnamed | Library::Other => {
            "flush() also returns after a failure: check each delivery report."
        }
    }
}

/// How a program keeps automatic commits behind its work.
pub(super) const fn commit_later(library: Library) -> &'static str {
    match library {
        Library::KafkaJs => "Await all work before the handler returns.",
        Library::FranzGo => {
            "If its commits are automatic, add kgo.DisableAutoCommit() or kgo.AutoCommitMarks()."
        }
        Library::Sarama => "Call MarkMessage only then.",
        Library::Unnamed | Library::Other => {
            "If its commits are automatic, set enable.auto.commit=false or enable.auto.offset.store=false."
        }
    }
}

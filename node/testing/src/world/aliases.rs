//! The method names of earlier releases.

use crate::{Error, Fault, Request, Trouble, World};

impl World {
    /// The former name of [`World::isolate`].
    pub fn cut(&self, node: i32) -> Result<(), Error> {
        self.isolate(node)
    }

    /// The former name of [`World::lose_response`].
    pub fn lose_answer(&self, request: Request) {
        self.lose_response(request);
    }

    /// The predecessor of [`World::fault`].
    pub fn trouble(&self, fault: Trouble) -> Result<(), Error> {
        self.fault(fault.into())
    }

    /// The former name of [`World::fired_faults`].
    pub fn faults_met(&self) -> Vec<Fault> {
        self.fired_faults()
    }

    /// The former name of [`World::unfired_faults`].
    pub fn faults_unmet(&self) -> Vec<Fault> {
        self.unfired_faults()
    }
}

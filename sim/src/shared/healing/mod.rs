//! The scripts of the healing endings. A driver polls a [`HealingScript`], and injects the faults that it returns.
//!
//! - O107: once the faults stop, the moves stop. Each partition is whole or reported with its obstacle.
//! - O108: no move shrinks an ISR, changes a user's replication factor, or uses a drained or full node.
//! - O109: nothing moves before the delay, for a drained node, or in the mode `advise`.

mod oracle;

use super::rng::Rng;
use super::scenario::HealingEnding;
use highwater_core::healing::HealingStatus;
use highwater_core::ids::BrokerId;
use highwater_core::metadata::{ConfigResource, MetadataImage, resource_type};
use highwater_core::time::Instant;
use highwater_protocol::messages as wire;
use oracle::HealingOracle;
use std::collections::VecDeque;
use std::sync::Arc;
use std::time::Duration;

/// Separates the choices of a healing ending from the other choices of a seed.
pub(crate) const RNG_SALT: u64 = 0x4845_414c_494e_4700;

/// The value of `highwater.healing.delay.ms`: the shortest that the default session timeout allows.
pub(crate) const DELAY: Duration = Duration::from_secs(18);

const STEP_TIMEOUT: Duration = Duration::from_secs(150);

/// How long a restarting node is down. Several restarts together exceed the delay.
const RESTART_TIME: Duration = Duration::from_secs(4);

const MODE_SETTING: &str = "highwater.healing";
const DRAINED_SETTING: &str = "highwater.broker.drained";

/// An oracle's code and a description of its violation.
pub(crate) type Violation = (&'static str, String);

/// The cluster as a driver sees it.
pub(crate) struct ClusterView {
    pub(crate) now: Instant,
    /// The newest committed metadata.
    pub(crate) image: Arc<MetadataImage>,
    /// The active controller, with the status of its last round.
    pub(crate) controller: Option<(BrokerId, Arc<HealingStatus>)>,
}

/// What a driver must do next.
#[derive(Clone, Debug)]
pub(crate) enum ScriptAction {
    Wait,
    Kill(BrokerId),
    Start(BrokerId),
    /// Makes the node report a disk usage above the limit for new replicas, although its writes succeed.
    FillDisk(BrokerId),
    FreeDisk(BrokerId),
    /// Sends the request to the controller. The script repeats it until the metadata show the change.
    Configure(wire::IncrementalAlterConfigsRequest),
    Finish,
}

#[derive(Clone, Debug)]
enum Step {
    /// Chooses the nodes, and inserts the ending's steps.
    Begin(HealingEnding),
    Inject(ScriptAction),
    /// Changes a setting of one broker or of all.
    Set(Option<BrokerId>, &'static str, &'static str),
    Sleep(Duration),
    AwaitMove,
    DrainTarget,
    RestartController,
    /// Waits until nothing moves, and the status explains every replica that a lost node still has.
    AwaitReported,
    /// Waits until every partition is as redundant as the running nodes allow.
    AwaitWhole,
}

pub(crate) struct HealingScript {
    rng: Rng,
    steps: VecDeque<Step>,
    step_started_at: Option<Instant>,
    oracle: HealingOracle,
}

impl HealingScript {
    pub(crate) fn new(ending: HealingEnding, rng: Rng) -> Self {
        // The metadata may show a healthy cluster until the controller notices the driver's last restarts.
        let steps = VecDeque::from([
            Step::Sleep(RESTART_TIME),
            Step::AwaitWhole,
            Step::Begin(ending),
            Step::AwaitWhole,
        ]);
        Self { rng, steps, step_started_at: None, oracle: HealingOracle::default() }
    }

    /// Checks the oracles, and advances the script.
    pub(crate) fn poll(&mut self, view: &ClusterView) -> Result<ScriptAction, Violation> {
        self.oracle.check_moves(view)?;
        let Some(step) = self.steps.pop_front() else { return Ok(ScriptAction::Finish) };
        let waited = view.now.since(*self.step_started_at.get_or_insert(view.now));
        let Some(unmet) = self.unmet_condition(&step, view, waited) else {
            self.step_started_at = None;
            return Ok(self.complete(step, view));
        };
        if waited > STEP_TIMEOUT {
            return Err((
                "O107",
                format!("{step:?} takes over {STEP_TIMEOUT:?}: {unmet}; {:?}", view.controller),
            ));
        }
        let action = match step {
            Step::Set(broker, name, value) => ScriptAction::Configure(set_request(broker, name, value)),
            _ => ScriptAction::Wait,
        };
        self.steps.push_front(step);
        Ok(action)
    }

    /// Describes what `step` still waits for.
    fn unmet_condition(&self, step: &Step, view: &ClusterView, waited: Duration) -> Option<String> {
        let unless = |is_met: bool, description: &str| (!is_met).then(|| description.to_owned());
        match *step {
            Step::Begin(_) | Step::Inject(_) => None,
            Step::Set(broker, name, value) => {
                let settings =
                    view.image.config(&broker.map_or(ConfigResource::BrokerDefault, ConfigResource::Broker));
                unless(settings.get(name).is_some_and(|current| current == value), "the setting is unchanged")
            }
            Step::Sleep(duration) => unless(waited >= duration, "the time has not passed"),
            Step::AwaitMove | Step::DrainTarget => {
                unless(self.oracle.last_target.is_some(), "no move has started")
            }
            Step::RestartController => unless(view.controller.is_some(), "no controller plans"),
            Step::AwaitReported => self.oracle.find_unreported(view),
            Step::AwaitWhole => self.oracle.find_unreported(view).or_else(|| self.oracle.find_deficit(view)),
        }
    }

    fn complete(&mut self, step: Step, view: &ClusterView) -> ScriptAction {
        let inserted = match (step, self.oracle.last_target, &view.controller) {
            (Step::Inject(action), ..) => {
                self.oracle.record(view.now, &action);
                return action;
            }
            (Step::Begin(ending), ..) => {
                self.oracle.last_target = None;
                self.steps_of(ending, &view.image)
            }
            (Step::DrainTarget, Some(target), _) => vec![drain(target), Step::AwaitReported, undrain(target)],
            (Step::RestartController, _, Some((controller, _))) => restart(*controller).into(),
            _ => Vec::new(),
        };
        inserted.into_iter().rev().for_each(|step| self.steps.push_front(step));
        ScriptAction::Wait
    }

    fn steps_of(&mut self, ending: HealingEnding, image: &MetadataImage) -> Vec<Step> {
        let brokers: Vec<_> = image.brokers().map(|(id, _)| id).collect();
        let assignments: Vec<_> = image.partitions().map(|(_, _, state)| &state.replicas).collect();
        let replicas = *self.rng.pick(&assignments);
        let victim = *self.rng.pick(replicas);
        let spare = brokers.iter().copied().find(|broker| !replicas.contains(broker));
        let kill = Step::Inject(ScriptAction::Kill(victim));
        let start = Step::Inject(ScriptAction::Start(victim));
        let mut steps = match (ending, spare) {
            (HealingEnding::BriefAbsences, _) => {
                return brokers
                    .into_iter()
                    .flat_map(|id| restart(id).into_iter().chain([Step::AwaitWhole]))
                    .collect();
            }
            (HealingEnding::LostNode, _) | (_, None) => vec![kill],
            (HealingEnding::LateReturn, _) => return vec![kill, Step::AwaitMove, start],
            (HealingEnding::LostWhileDrained, _) => {
                vec![drain(victim), kill, Step::AwaitReported, undrain(victim)]
            }
            (HealingEnding::LostWhileAdvising, _) => {
                let set_mode = |mode| Step::Set(None, MODE_SETTING, mode);
                vec![set_mode("advise"), kill, Step::AwaitReported, Step::Sleep(RESTART_TIME), set_mode("on")]
            }
            (HealingEnding::FullTarget, Some(spare)) => {
                let [fill, free] =
                    [ScriptAction::FillDisk(spare), ScriptAction::FreeDisk(spare)].map(Step::Inject);
                vec![fill, kill, Step::AwaitReported, free]
            }
            (HealingEnding::DrainedTarget, _) => vec![kill, Step::DrainTarget],
            (HealingEnding::HealerRestart, _) => vec![kill, Step::AwaitMove, Step::RestartController],
        };
        // The node finally returns with replicas that are no longer its own.
        steps.extend([Step::AwaitWhole, start]);
        steps
    }
}

const fn drain(broker: BrokerId) -> Step {
    Step::Set(Some(broker), DRAINED_SETTING, "true")
}

const fn undrain(broker: BrokerId) -> Step {
    Step::Set(Some(broker), DRAINED_SETTING, "false")
}

const fn restart(broker: BrokerId) -> [Step; 3] {
    [
        Step::Inject(ScriptAction::Kill(broker)),
        Step::Sleep(RESTART_TIME),
        Step::Inject(ScriptAction::Start(broker)),
    ]
}

fn set_request(broker: Option<BrokerId>, name: &str, value: &str) -> wire::IncrementalAlterConfigsRequest {
    let change = wire::IncrementalAlterConfigsRequestAlterableConfig {
        name: name.to_owned(),
        value: Some(value.to_owned()),
        ..Default::default()
    };
    let resource = wire::IncrementalAlterConfigsRequestResource {
        resource_type: resource_type::BROKER,
        resource_name: broker.map(|id| id.to_string()).unwrap_or_default(),
        configs: vec![change],
    };
    wire::IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() }
}

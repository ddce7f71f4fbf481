//! Orders and the kitchen, a share group that runs a command for each order. One order is unreadable and becomes a dead
//! letter, until the user repairs the kitchen and redrives it.

use super::super::group::set_group_settings;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_client::{Producer, ProducerOptions};
use highwater_command_support::output::note;
use highwater_core::client::producer::NewRecord;
use highwater_operations::CliError;
use highwater_operations::client::{Client, Route};
use highwater_operations::dead_letters::reader::first_pending;
use highwater_operations::dead_letters::redrive::Redrive;
use highwater_operations::dead_letters::topics::DEAD_LETTER_TOPIC_SETTING;
use highwater_operations::groups::describe::describe;
use highwater_operations::groups::describe_share::ShareGroupDetails;
use highwater_operations::offsets::{self, PartitionName};
use parking_lot::Mutex;
use serde::Serialize;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

pub(super) const TOPIC: &str = "orders";
pub(super) const DEAD_LETTER_TOPIC: &str = "dlq.kitchen";
pub(super) const PARTITIONS: i32 = 3;
const GROUP: &str = "kitchen";

const ORDER_INTERVAL: Duration = Duration::from_millis(500);
const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The number of the unreadable order.
const POISON: u64 = 5;
const DISHES: [&str; 5] = ["Margherita", "Ramen", "Falafel", "Pierogi", "Tagine"];

/// A shell wrapper that kills the kitchen when its standard input, a pipe from the demo, closes for any reason. It
/// ignores signals, because Ctrl-C reaches the whole process group.
const SUPERVISOR_SCRIPT: &str = r#"trap '' INT TERM HUP; "$@" & read -r _; kill -9 $!"#;

/// The command that processes an order from standard input. The file `$0` exists once the kitchen is repaired.
const COOK: &str = r#"test -e "$0" || ! grep -q smudged"#;

/// The topic, its group, and the command that works on it.
pub(super) struct Orders {
    client: Client,
    repair_marker: PathBuf,
    kitchen: Mutex<Option<Child>>,
    snapshot: Mutex<OrdersSnapshot>,
}

/// The processing status of the orders.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct OrdersSnapshot {
    orders: i64,
    /// The number of unfinished orders, including those in progress.
    waiting: i64,
    work: Option<ShareGroupDetails>,
    letter: Option<DeadLetterSummary>,
    is_mended: bool,
}

/// The first dead letter that has not been redriven.
#[derive(Clone, Debug, Serialize)]
struct DeadLetterSummary {
    order: String,
    message: String,
}

impl Orders {
    /// Starts the kitchen and the producer of orders.
    pub(super) async fn start(
        client: Client,
        bootstrap: &str,
        repair_marker: PathBuf,
    ) -> Result<Arc<Self>, CliError> {
        let settings = [
            (DEAD_LETTER_TOPIC_SETTING, DEAD_LETTER_TOPIC),
            ("share.delivery.count.limit", "3"),
            ("highwater.retry.delay.ms", "500"),
        ];
        set_group_settings(&client, GROUP, &settings).await?;
        let producer = Producer::new(client.clone(), ProducerOptions::default()).await;
        let producer = producer.map_err(|error| CliError::call("no producer of orders", &error))?;
        let orders = Self { client, repair_marker, kitchen: Mutex::default(), snapshot: Mutex::default() };
        let failed = |error| CliError::new(format!("no kitchen: {error}"));
        let mut command = Command::new("sh");
        command
            .args(["-c", SUPERVISOR_SCRIPT, "sh"])
            .arg(std::env::current_exe().map_err(failed)?)
            .args(["work", TOPIC, "--group", GROUP, "--workers", "2", "--from-beginning"])
            .args(["--bootstrap", bootstrap, "--", "sh", "-c", COOK])
            .arg(&orders.repair_marker)
            .stdin(Stdio::piped())
            .stdout(Stdio::null())
            .stderr(Stdio::null());
        let kitchen = command.spawn().map_err(failed)?;
        *orders.kitchen.lock() = Some(kitchen);
        let orders = Arc::new(orders);
        tokio::spawn(take_orders(producer));
        let watched = Arc::downgrade(&orders);
        tokio::spawn(async move {
            while let Some(orders) = watched.upgrade() {
                // The query fails while no coordinator is available.
                if let Ok(snapshot) = orders.count().await {
                    *orders.snapshot.lock() = snapshot;
                }
                drop(orders);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        });
        Ok(orders)
    }

    async fn count(&self) -> Result<OrdersSnapshot, CliError> {
        let orders: Vec<_> = (0..PARTITIONS).map(|partition| PartitionName::new(TOPIC, partition)).collect();
        let taken = offsets::list(&self.client, &orders, offsets::LATEST).await?;
        let group = describe(&self.client, GROUP).await?;
        let letter = first_pending(&self.client, DEAD_LETTER_TOPIC).await?;
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        Ok(OrdersSnapshot {
            orders: taken.values().sum(),
            waiting: group.lag.ok_or_else(|| CliError::new("partitions have no leader"))?,
            work: group.share,
            letter: letter.map(|letter| DeadLetterSummary {
                order: letter.record.value.as_ref().map(text).unwrap_or_default(),
                message: letter.from.message,
            }),
            is_mended: self.repair_marker.exists(),
        })
    }

    pub(super) fn snapshot(&self) -> OrdersSnapshot {
        self.snapshot.lock().clone()
    }

    /// Repairs the kitchen and redrives the dead letters.
    pub(super) async fn redrive(&self) -> Result<(), CliError> {
        let failed = |error| CliError::new(format!("the kitchen cannot be mended: {error}"));
        std::fs::write(&self.repair_marker, "").map_err(failed)?;
        Redrive::of(DEAD_LETTER_TOPIC.to_owned(), None, Vec::new()).run(&self.client, None).await.map(drop)
    }

    /// Closes the kitchen.
    pub(super) fn end(&self) {
        let kitchen = self.kitchen.lock().take();
        if let Some(mut kitchen) = kitchen {
            drop(kitchen.stdin.take());
            // The process has already exited, or exits now that its input is closed.
            let _ = kitchen.wait();
        }
    }
}

impl Drop for Orders {
    fn drop(&mut self) {
        self.end();
    }
}

async fn take_orders(producer: Producer<Route>) {
    let mut tick = tokio::time::interval(ORDER_INTERVAL);
    for number in 1..=u64::MAX {
        tick.tick().await;
        let dish = match number {
            POISON => "smudged",
            _ => DISHES[number as usize % DISHES.len()],
        };
        let record = NewRecord {
            timestamp: Clock::wall(),
            key: Some(Bytes::from(format!("order-{number}"))),
            value: Some(Bytes::from(format!(r#"{{"order":{number},"dish":"{dish}"}}"#))),
            headers: Vec::new(),
        };
        if let Err(error) = producer.send(TOPIC, None, record).await {
            note(format!("an order was not sent: {error}"));
        }
    }
}

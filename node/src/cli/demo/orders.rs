//! Orders, and a kitchen that works on them: a share group that runs a command for each order. One order cannot be read. It
//! ends among the dead letters, until somebody mends the kitchen and sends it back.

use super::super::group::set_group_settings;
use bytes::Bytes;
use highwater_broker::runtime::clock::Clock;
use highwater_client::{Producer, ProducerOptions};
use highwater_command_support::output::note;
use highwater_core::client::producer::NewRecord;
use highwater_core::sync::Mutex;
use highwater_operations::CliError;
use highwater_operations::client::{Client, Route};
use highwater_operations::dead_letters::reading::first_left;
use highwater_operations::dead_letters::redrive::Redrive;
use highwater_operations::dead_letters::topics::LETTERS_TOPIC;
use highwater_operations::groups::describe::describe;
use highwater_operations::groups::describe_share::Sharing;
use highwater_operations::offsets::{self, Place};
use serde::Serialize;
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::Arc;
use std::time::Duration;

pub(super) const TOPIC: &str = "orders";
pub(super) const LETTERS: &str = "dlq.kitchen";
pub(super) const PARTITIONS: i32 = 3;
const GROUP: &str = "kitchen";

const ORDER_INTERVAL: Duration = Duration::from_millis(500);
const LOOK_INTERVAL: Duration = Duration::from_secs(1);

/// The order that nobody can read.
const POISON: u64 = 5;
const DISHES: [&str; 5] = ["Margherita", "Ramen", "Falafel", "Pierogi", "Tagine"];

/// Ends the kitchen with the demo, however that ends: its standard input is a pipe from there. Ctrl-C comes to all of them, and
/// this shell must outlive it.
const UNTIL_THE_END: &str = r#"trap '' INT TERM HUP; "$@" & read -r _; kill -9 $!"#;

/// What the kitchen does with an order, which comes on standard input. `$0` is there once the kitchen is mended.
const COOK: &str = r#"test -e "$0" || ! grep -q smudged"#;

/// The topic, its group, and the command that works on it.
pub(super) struct Orders {
    client: Client,
    mended: PathBuf,
    kitchen: Mutex<Option<Child>>,
    look: Mutex<Look>,
}

/// How the orders are.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct Look {
    orders: i64,
    /// Orders that are not done, with what the kitchen does.
    waiting: i64,
    work: Option<Sharing>,
    letter: Option<LetterLook>,
    is_mended: bool,
}

/// The first dead letter that was not sent back.
#[derive(Clone, Debug, Serialize)]
struct LetterLook {
    order: String,
    message: String,
}

impl Orders {
    /// Opens the kitchen, and has orders come.
    pub(super) async fn begin(
        client: Client,
        bootstrap: &str,
        mended: PathBuf,
    ) -> Result<Arc<Self>, CliError> {
        let settings = [
            (LETTERS_TOPIC, LETTERS),
            ("share.delivery.count.limit", "3"),
            ("highwater.retry.delay.ms", "500"),
        ];
        set_group_settings(&client, GROUP, &settings).await?;
        let producer = Producer::new(client.clone(), ProducerOptions::default()).await;
        let producer = producer.map_err(|error| CliError::call("no producer of orders", &error))?;
        let orders = Self { client, mended, kitchen: Mutex::default(), look: Mutex::default() };
        let failed = |error| CliError::new(format!("no kitchen: {error}"));
        let mut command = Command::new("sh");
        command
            .args(["-c", UNTIL_THE_END, "sh"])
            .arg(std::env::current_exe().map_err(failed)?)
            .args(["work", TOPIC, "--group", GROUP, "--workers", "2", "--from-beginning"])
            .args(["--bootstrap", bootstrap, "--", "sh", "-c", COOK])
            .arg(&orders.mended)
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
                // Unknown for as long as a coordinator is missing.
                if let Ok(look) = orders.count().await {
                    *orders.look.lock() = look;
                }
                drop(orders);
                tokio::time::sleep(LOOK_INTERVAL).await;
            }
        });
        Ok(orders)
    }

    async fn count(&self) -> Result<Look, CliError> {
        let orders: Vec<_> = (0..PARTITIONS).map(|partition| Place::new(TOPIC, partition)).collect();
        let taken = offsets::list(&self.client, &orders, offsets::LATEST).await?;
        let group = describe(&self.client, GROUP).await?;
        let letter = first_left(&self.client, LETTERS).await?;
        let text = |bytes: &Bytes| String::from_utf8_lossy(bytes).into_owned();
        Ok(Look {
            orders: taken.values().sum(),
            waiting: group.lag.ok_or_else(|| CliError::new("partitions have no leader"))?,
            work: group.share,
            letter: letter.map(|letter| LetterLook {
                order: letter.record.value.as_ref().map(text).unwrap_or_default(),
                message: letter.from.message,
            }),
            is_mended: self.mended.exists(),
        })
    }

    pub(super) fn look(&self) -> Look {
        self.look.lock().clone()
    }

    /// Mends the kitchen, and sends the dead letters back to it.
    pub(super) async fn redrive(&self) -> Result<(), CliError> {
        let failed = |error| CliError::new(format!("the kitchen cannot be mended: {error}"));
        std::fs::write(&self.mended, "").map_err(failed)?;
        Redrive::of(LETTERS.to_owned(), None, Vec::new()).run(&self.client, None).await.map(drop)
    }

    /// Closes the kitchen.
    pub(super) fn end(&self) {
        let kitchen = self.kitchen.lock().take();
        if let Some(mut kitchen) = kitchen {
            drop(kitchen.stdin.take());
            // It has ended by itself, or ends now.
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
    for number in 1_u64.. {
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

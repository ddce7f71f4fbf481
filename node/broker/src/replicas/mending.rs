//! Corrupt logs and the replicas that take their place.
//!
//! A corrupt log is one of whose records the device holds something else than was written; found when it is opened, or
//! later by whoever reads those records first.
//! The controller is told, and takes the replica out of ISR and ELR if another complete one is left. Once that is
//! committed nobody counts on this log any more: its directory is set aside under another name, never removed, and an
//! empty replica fetches from its leader. Only then the controller hears that the replica may join the ISR again.
//!
//! A log whose writes or syncs fail is not mended here: then it is the device that is wrong, and a copy would lie on the
//! same. Its replica stays out of the ISR until the process starts anew, as a failed log directory of Kafka's does. A log
//! that only lacked room is [opened again](super::reopening).

use super::LocalReplicas;
use super::following::{Following, OpenedSum};
use crate::partition_table::Entry;
use crate::storage::log::LogError;
use highwater_core::ids::{BrokerId, TopicPartition};
use highwater_core::metadata::{MetadataImage, Replicas, Topic};

impl LocalReplicas {
    /// Makes those corrupt replicas anew that nobody counts on any more.
    pub(super) fn mend(&self, image: &MetadataImage) {
        for id in self.view.partition_table().corrupt() {
            let leader = image.mends_from(id, self.view.id()).filter(|_| self.membership.is_known(image));
            if let Some(leader) = leader {
                self.make_anew(image, id, leader);
            }
        }
    }

    fn make_anew(&self, image: &MetadataImage, id: TopicPartition, leader: BrokerId) {
        let Some(topic) = image.topic_by_id(id.topic_id) else { return };
        let partition = id.partition.0;
        let open = match self.view.partition_table().entry(id) {
            Some(Entry::Corrupt(_, open)) => open,
            _ => None,
        };
        let set_aside = match open {
            Some(open) => {
                let set_aside = open.with_log(|log| self.data_dir.set_aside(&topic.name, id, Some(log)));
                set_aside.unwrap_or_else(|broken| Err(LogError::Poisoned { cause: broken.to_string() }))
            }
            None => self.data_dir.set_aside(&topic.name, id, None),
        };
        match set_aside {
            Ok(dir) => tracing::warn!(
                topic = %topic.name,
                partition,
                leader = leader.0,
                set_aside = %dir.display(),
                "a corrupt log is set aside and its replica fetched anew; look into the disk, then remove the directory"
            ),
            Err(error) => {
                tracing::error!(
                    topic = %topic.name,
                    partition,
                    %error,
                    "a corrupt log is not set aside: its replica stays offline; look into the disk, remove what was set \
                     aside before, and start the node again"
                );
                let why = error.to_string().into();
                return self.view.partition_table().insert(&topic.name, id, Entry::Offline(why));
            }
        }
        self.checkpoints.forget(id);
        self.open_again(image, topic, id);
    }

    /// Opens a replica in place of one that has failed, and gives it its role. Whether it is open.
    pub(super) fn open_again(&self, image: &MetadataImage, topic: &Topic, id: TopicPartition) -> bool {
        let config = self.view.topic_config(image, topic.id);
        self.open_replica(topic, id, &config, &mut OpenedSum::default());
        if self.view.partition_table().get(id).is_none() {
            return false;
        }
        // Before the role: from then on the log may fail once more, and that is to be the last word.
        self.membership.log_mended(id);
        if let Some(state) = image.partition(id) {
            let nothing = MetadataImage::default();
            let mut following = Following::new(self, &nothing, image);
            following.take_role(id, state);
            following.tell();
        }
        true
    }
}

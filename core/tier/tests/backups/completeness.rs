//! Tests of which copies of its store a cluster may move to.

use crate::fixtures::{FaultyStore, ModelCluster, partition};
use highwater_core::metadata::{FORMAT_FEATURE, FORMAT_NEWEST, MetadataImage, Record};
use highwater_core::tier::{ManifestPointer, PointerKind};
use highwater_tier::completeness::CompletenessCheck;
use highwater_tier::memory::run_ready;
use highwater_tier::names::TOPICS_PREFIX;
use highwater_tier::probe::StoreChangeError::{self, MissingBackup, MissingObject, MissingWithoutSource};

fn cluster() -> ModelCluster {
    let mut cluster = ModelCluster::owning_new_store();
    cluster.image.replay(&Record::Feature { name: FORMAT_FEATURE.to_owned(), level: FORMAT_NEWEST });
    for topic in [1, 2] {
        cluster.create_topic(topic);
        (0..5).for_each(|_| cluster.upload(topic, false));
    }
    cluster.back_up();
    cluster
}

fn copy(cluster: &ModelCluster) -> FaultyStore {
    let copy = FaultyStore::default();
    for (name, body) in cluster.store.objects.objects() {
        copy.write(&name, body);
    }
    copy
}

fn check(
    cluster: &ModelCluster,
    new: &FaultyStore,
    passed: Option<&MetadataImage>,
) -> Result<(), StoreChangeError> {
    run_ready(CompletenessCheck { new, old: Some(&*cluster.store), image: &cluster.image, passed }.run())
}

#[test]
fn a_copy_needs_every_object_of_tiered_and_deleted_topics() {
    let mut cluster = cluster();
    let needed = cluster.referenced_objects(&cluster.image);
    cluster.delete_topic(2);
    assert_eq!(check(&cluster, &copy(&cluster), None), Ok(()));
    for name in needed {
        let new = copy(&cluster);
        new.write(&name, bytes::Bytes::from_static(b"HW"));
        let error = check(&cluster, &new, None).unwrap_err();
        assert!(error.to_string().contains(&name), "{error}");
        new.remove(&name);
        assert_eq!(check(&cluster, &new, None), Err(MissingObject(name)));
    }
}

#[test]
fn an_object_that_the_old_store_is_known_to_lack_is_not_required() {
    let cluster = cluster();
    let chunk = cluster.store.names(TOPICS_PREFIX).into_iter().find(|name| name.contains(".piece")).unwrap();
    cluster.store.remove(&chunk);
    let new = copy(&cluster);
    assert_eq!(check(&cluster, &new, None), Ok(()));
    let without_old = CompletenessCheck { new: &new, old: None, image: &cluster.image, passed: None };
    assert_eq!(run_ready(without_old.run()), Err(MissingWithoutSource(chunk)));
}

#[test]
fn a_copy_may_lag_until_records_that_it_lacks_are_deleted() {
    let upload_untiered = |cluster: &mut ModelCluster, expire_older| {
        let pointer =
            ManifestPointer { kind: PointerKind::Saved, ..cluster.write_objects(2, expire_older).pointer };
        cluster.image.replay(&Record::Pointer { partition: partition(2), pointer });
        cluster.back_up()
    };
    let mut cluster = cluster();
    let new = copy(&cluster);
    let backup = upload_untiered(&mut cluster, true);
    assert_eq!(check(&cluster, &new, None), Ok(()));
    let passed = cluster.image.clone();

    let last = upload_untiered(&mut cluster, true);
    assert_eq!(check(&cluster, &new, None), Err(MissingBackup { backup, topic: "t2".to_owned() }));
    cluster.delete_topic(2);
    assert_eq!(
        check(&cluster, &new, Some(&passed)),
        Err(MissingBackup { backup: last, topic: "t2".to_owned() })
    );
    assert_eq!(check(&cluster, &copy(&cluster), None), Ok(()));
    cluster.upload(1, false);
    assert!(matches!(check(&cluster, &new, Some(&passed)), Err(MissingObject(_))));
    cluster.delete_topic(1);
    assert_eq!(check(&cluster, &FaultyStore::default(), None), Ok(()));
}

//! Data that is part of a container image. On overlayfs, directories of the lower layer cannot be renamed.

use super::client::Client;
use super::harness::Serve;
use super::mounts::Mounted;

#[tokio::test]
async fn topics_in_an_image_can_be_deleted_and_recreated() {
    let root = tempfile::tempdir().unwrap();
    for dir in ["image", "upper", "work", "there"] {
        std::fs::create_dir(root.path().join(dir)).unwrap();
    }
    let broker = Serve::at(&root.path().join("image/data")).start();
    let client = Client::connect(broker.address()).await;
    for topic in ["kept", "words"] {
        client.create_topic(topic, 1, &[]).await;
        assert_eq!(client.append(topic, 0, &[b"baked in"]).await, Ok(0));
    }
    broker.stop_cleanly();
    // Add a stray log, which is absent from the metadata.
    let stray = root.path().join("image/data/stray-0");
    std::fs::create_dir(&stray).unwrap();
    std::fs::write(stray.join("partition.metadata"), "version: 0\ntopic_id: AAAAAAAAAAAAAAAAAAAABA\n")
        .unwrap();
    std::fs::write(stray.join("00000000000000000000.log"), "records").unwrap();

    let overlay = "mount -t overlay overlay \
                   -o \"lowerdir=$1/image,upperdir=$1/upper,workdir=$1/work,redirect_dir=off\" \"$1/there\"";
    let Some(disk) = Mounted::new(root.path(), overlay) else { return };
    let serve = disk.serve("there/data");
    let broker = serve.start();
    broker.wait_for_log("its log is set aside");
    let retained = disk.path("there/data/0.AAAAAAAAAAAAAAAAAAAABA.1-stray/00000000000000000000.log");
    assert_eq!(std::fs::read(retained).unwrap(), b"records");
    assert!(!disk.path("there/data/stray-0").exists());
    let client = Client::connect(broker.address()).await;
    client.delete_topic("words").await;
    client.create_topic("words", 1, &[]).await;
    assert_eq!(client.append("words", 0, &[b"new"]).await, Ok(0), "{}", broker.log());
    assert!(!broker.log().contains("ERROR"), "{}", broker.log());
    broker.kill();

    let broker = serve.start();
    let client = Client::connect(broker.address()).await;
    assert_eq!(client.topics().await.into_keys().collect::<Vec<_>>(), ["kept", "words"]);
    assert_eq!(client.read_all("kept", 0).await, [(0, "baked in".into())]);
    assert_eq!(client.read_all("words", 0).await, [(0, "new".into())]);
    broker.stop_cleanly();
}

#[tokio::test]
async fn an_unmovable_stray_log_does_not_prevent_startup() {
    let root = tempfile::tempdir().unwrap();
    // The stray log is a read-only mount point.
    let mount = "mkdir -p \"$1/data/stray-0\" && mount -t tmpfs none \"$1/data/stray-0\" \
                 && printf 'version: 0\\ntopic_id: AAAAAAAAAAAAAAAAAAAABA\\n' >\"$1/data/stray-0/partition.metadata\" \
                 && mount -o remount,ro \"$1/data/stray-0\"";
    let served = Serve::at(&root.path().join("data")).start();
    served.stop_cleanly();
    let Some(disk) = Mounted::new(root.path(), mount) else { return };
    let broker = disk.serve("data").start();
    let client = Client::connect(broker.address()).await;
    client.create_topic("words", 1, &[]).await;
    assert_eq!(client.append("words", 0, &[b"on"]).await, Ok(0));
    let log = broker.stop_cleanly();
    assert!(log.contains("failed to set a stray log aside topic=stray partition=0"), "{log}");
}

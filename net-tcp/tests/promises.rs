//! Tests that the server allocates memory for the bytes that arrive, not for the length that a frame announces.
//! A global allocator measures the usage, so this binary contains only one test.
#![allow(unsafe_code, reason = "an allocator is unsafe to implement")]

#[path = "net/common/mod.rs"]
mod common;
use common::*;
use highwater_net_tcp::*;
use std::alloc::{GlobalAlloc, Layout, System};
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};

struct CountingAllocator;

static ALLOCATED_BYTES: AtomicUsize = AtomicUsize::new(0);
static LARGEST_ALLOCATION: AtomicUsize = AtomicUsize::new(0);

unsafe impl GlobalAlloc for CountingAllocator {
    unsafe fn alloc(&self, layout: Layout) -> *mut u8 {
        ALLOCATED_BYTES.fetch_add(layout.size(), Relaxed);
        LARGEST_ALLOCATION.fetch_max(layout.size(), Relaxed);
        unsafe { System.alloc(layout) }
    }

    unsafe fn dealloc(&self, ptr: *mut u8, layout: Layout) {
        ALLOCATED_BYTES.fetch_sub(layout.size(), Relaxed);
        unsafe { System.dealloc(ptr, layout) }
    }
}

#[global_allocator]
static ALLOCATOR: CountingAllocator = CountingAllocator;

#[tokio::test]
async fn announced_frame_length_allocates_no_memory() {
    const CLIENTS: usize = 300;
    let harness = ServerHarness::start(ServerLimits::default());
    let mut clients: Vec<_> = (0..CLIENTS).map(|_| harness.connect(64)).collect();
    harness.wait_until(|events| events.connected.len() == CLIENTS).await;
    let before = ALLOCATED_BYTES.load(Relaxed);
    LARGEST_ALLOCATION.store(0, Relaxed);
    for client in &mut clients {
        client.send_raw(&[&(90_i32 << 20).to_be_bytes()[..], &[0, 3]].concat()).await;
    }
    while harness.server.counters().snapshot().bytes_in < 6 * CLIENTS as u64 {
        tokio::task::yield_now().await;
    }
    let per_client = ALLOCATED_BYTES.load(Relaxed).saturating_sub(before) / CLIENTS;
    assert!(per_client <= 16 << 10, "{per_client} bytes per announced frame");
    assert!(
        LARGEST_ALLOCATION.load(Relaxed) <= 64 << 10,
        "one allocation of {} bytes",
        LARGEST_ALLOCATION.load(Relaxed)
    );

    // A partially received frame uses at most twice the bytes that have arrived.
    let mut sender = harness.connect(1 << 16);
    // Send the header of a supported request, because any other header closes the connection immediately.
    let header = frame(SCRIPT_API, 1, 1, &[]).split_off(4);
    sender.send_raw(&[&(90_i32 << 20).to_be_bytes()[..], &header].concat()).await;
    let before = ALLOCATED_BYTES.load(Relaxed);
    for _ in 0..3 << 4 {
        sender.send_raw(&vec![0; 1 << 16]).await;
    }
    while harness.server.counters().snapshot().bytes_in < 3 << 20 {
        tokio::task::yield_now().await;
    }
    let cost = ALLOCATED_BYTES.load(Relaxed).saturating_sub(before);
    assert!(cost <= 7 << 20, "{cost} bytes for 3 MiB received");

    // Idle connections release their buffers.
    let mut quiet: Vec<_> = (0..50).map(|_| harness.connect(1 << 16)).collect();
    for client in &mut quiet {
        client.send(&[ECHO; 50_000]).await;
        client.recv().await;
    }
    let busy = ALLOCATED_BYTES.load(Relaxed);
    let released = async {
        while ALLOCATED_BYTES.load(Relaxed) + 50 * 40_000 > busy {
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(std::time::Duration::from_secs(30), released)
        .await
        .expect("idle connections release their buffers");
}

//! Items of `highwater-client` and `highwater-security` that no earlier folder names.

use highwater_client::{ClientError, Cluster, Consumer, Dial, Lane, Request, Reset};

async fn cluster_send_once<D: Dial, R: Request + Sync>(
    it: &Cluster<D>,
    request: &R,
) -> Result<R::Response, ClientError> {
    Cluster::send_once(it, request).await
}

fn consumer_when_out_of_range<D: Dial>(it: Consumer<D>, reset: Reset) -> Consumer<D> {
    Consumer::when_out_of_range(it, reset)
}

fn consumer_pause<D: Dial>(it: &mut Consumer<D>, lane: &Lane) {
    Consumer::pause(it, lane);
}

fn consumer_resume<D: Dial>(it: &mut Consumer<D>, lane: &Lane) {
    Consumer::resume(it, lane);
}

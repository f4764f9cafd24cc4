//! The proxy counts the calls of a broker whose partitions have remote segments and a local tail, but no
//! clients. A round may start every 500 ms.

use std::time::Duration;

use harness::pause;

use crate::setup::{Plan, Subject};
use crate::table::Table;
use crate::topic::{Shape, Topic};
use crate::{MIB, Options};

const PARTITIONS: i32 = 20;
/// A round may still list and delete objects after it has evicted.
const END_OF_ROUNDS: Duration = Duration::from_secs(2);

pub async fn measure(options: &Options, table: &mut Table) {
    let setup = Plan::of(Subject::KetcdS3).start();
    let bucket = setup.bucket.as_ref().expect("a bucket");
    Topic::create(&setup, "tiered", Shape { partitions: PARTITIONS, ..Shape::tiered(MIB) })
        .await
        .fill(3 * MIB)
        .await;
    pause(END_OF_ROUNDS).await;
    let before = bucket.calls().len();
    let period = options.seconds(15);
    pause(period).await;
    let (of_partitions, others): (Vec<_>, Vec<_>) =
        bucket.calls().into_iter().skip(before).partition(|call| call.name.starts_with("topics"));
    let name = format!("calls for {PARTITIONS} idle partitions in {period:?}");
    table.add_with_aim(Subject::KetcdS3, &name, of_partitions.len() as f64, "none");
    table.add(Subject::KetcdS3, "other calls in that time", others.len() as f64);
}

//! Debezium copies a table of PostgreSQL to a topic, in a worker of Kafka Connect with exactly-once sources.

use std::ops::Range;
use std::path::Path;

use harness::connect::Worker;
use harness::{Cluster, Weight, directory, peers};
use serde_json::{Value, json};

use crate::applications::brokers::{self, BATCH};
use crate::applications::postgres::{NAME, Postgres};

const WORKER: &str = "group.id=connect
listeners=http://127.0.0.1:0
plugin.discovery=service_load
exactly.once.source.support=enabled
config.storage.topic=connect-configs
status.storage.topic=connect-status
offset.storage.topic=connect-offsets
offset.storage.partitions=3
session.timeout.ms=60000
key.converter=org.apache.kafka.connect.storage.StringConverter
value.converter=org.apache.kafka.connect.storage.StringConverter
";

fn start_worker(cluster: &Cluster, folder: &Path) -> Worker {
    let clients =
        ["", "producer.", "consumer.", "admin."].map(|prefix| brokers::client_settings(cluster, prefix));
    let file = folder.join("worker.properties");
    let text = format!("{WORKER}{}plugin.path={}/debezium\n", clients.concat(), peers().display());
    std::fs::write(&file, text).unwrap();
    Worker::start("org.apache.kafka.connect.cli.ConnectDistributed", folder, &[file])
}

/// It creates its topic, and writes the id of each new row as a value.
fn connector(database: &Postgres) -> Value {
    json!({
        "connector.class": "io.debezium.connector.postgresql.PostgresConnector",
        "exactly.once.support": "required",
        "plugin.name": "pgoutput",
        "database.hostname": "127.0.0.1",
        "database.port": database.port(),
        "database.user": NAME,
        "database.dbname": NAME,
        "topic.prefix": "shop",
        "topic.creation.default.partitions": "3",
        "topic.creation.default.replication.factor": "3",
        "transforms": "id",
        "transforms.id.type": "org.apache.kafka.connect.transforms.ExtractField$Value",
        "transforms.id.field.syntax.version": "V2",
        "transforms.id.field": "after.id",
    })
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn snapshot_and_later_rows_arrive_once_although_brokers_are_killed() {
    let _permit = Weight::Heavy.take();
    let mut cluster = brokers::start().await;
    let database = Postgres::start();
    let insert = |ids: Range<u32>| {
        database.execute(&format!(
            "INSERT INTO orders SELECT generate_series({}, {})",
            ids.start,
            ids.end - 1
        ));
    };
    database.execute("CREATE TABLE orders (id integer PRIMARY KEY)");
    insert(0..BATCH);

    let folder = directory();
    let mut worker = start_worker(&cluster, folder.path());
    worker.put("/connectors/shop/config", &connector(&database));

    brokers::assert_copied_once_through_kills(&mut cluster, "shop.public.orders", |_, ids| insert(ids)).await;
    worker.stop();
}

//! Creates a topic.

use ketcd_client::requests::topics;

use crate::prelude::*;

/// Fails if the topic exists. Its partitions may have no leaders yet when this returns.
pub async fn create(cluster: &mut Cluster, topic: create_topics_request::CreatableTopic) -> Outcome {
    let name = topic.name.to_string();
    for created in topics::create(&mut cluster.first, vec![topic], false).await?.topics {
        check(
            format_args!("topic {name:?} was not created"),
            created.error_code,
            created.error_message.as_deref(),
        )?;
    }
    Ok(())
}

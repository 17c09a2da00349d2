//! Counts the records of each key in the topic `clicks`, with its state on disk.
//! `integration/scripts/archive-release` keeps that state for the tests of later releases.
//!
//! ```text
//! count_keys BOOTSTRAP STATE_DIR stop|stay
//! ```

use ottla_client::{BoxError, Client};
use ottla_streams::Topology;

#[actix::main]
async fn main() -> Result<(), BoxError> {
    let arguments = Vec::from_iter(std::env::args().skip(1));
    let [address, directory, end] = &arguments[..] else {
        return Err("usage: count_keys BOOTSTRAP STATE_DIR stop|stay".into());
    };
    let app = Topology::new("counter").state_dir(directory);
    app.stream::<String, String>("clicks").count("counts");
    let running = app.start(&Client::connect(address).await?).await?;
    running.caught_up().await?;
    println!("caught up");
    Ok(if end == "stay" { running.stopped().await } else { running.stop().await }?)
}

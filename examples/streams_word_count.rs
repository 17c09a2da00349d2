//! Counts the words of standard input exactly once, and prints the ten most frequent.
//!
//! `cargo run --example streams_word_count [BOOTSTRAP] < README.md`
//!
//! Without an address it runs its own broker. Against a cluster, the counts add up from run to run.

use std::error::Error;

use ottla::Engine;
use ottla::client::Client;
use ottla::streams::Topology;

#[actix::main]
async fn main() -> Result<(), Box<dyn Error>> {
    let mut engine = None;
    let client = match std::env::args().nth(1) {
        Some(address) => Client::connect(&address).await?,
        None => engine.insert(Engine::ephemeral().without_listener().start().await?).client(),
    };
    let lines = client.topic::<(), String>("lines").create(4).await?;
    let totals = client.topic::<String, i64>("word-counts").create_compacted(4).await?;

    let app = Topology::new("word-count");
    let counts = app
        .stream(&lines)
        .flat_map_values(|line| line.split_whitespace().map(str::to_lowercase).collect::<Vec<_>>())
        .group_by(|_, word| word.clone())
        .count("counts");
    counts.to(&totals);
    let running = app.start(&client).await?;

    let text = std::io::read_to_string(std::io::stdin())?;
    lines.send_all(text.lines().map(|line| ((), line))).await?;
    running.caught_up().await?;
    let mut all = running.table(&counts).range(.., usize::MAX).await?;
    all.sort_by_key(|(_, count)| -count);
    for (word, count) in all.iter().take(10) {
        println!("{count:>7} {word}");
    }
    Ok(running.stop().await?)
}

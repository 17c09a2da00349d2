//! Prints the broker's CPU time and response size for each request type and version, when the
//! request lists many small elements such as topics or partitions: `costs [NAME] [ELEMENTS]`. Exits
//! with code 1 if any request exceeds its bounds.

use std::process::ExitCode;

use ottla_integration::OttlaOptions;
use ottla_integration::costs::{Cost, Plan, measure};

/// The default number of elements, such as topics or partitions, in a request. Each request is also
/// sent in a larger size, to measure how its cost grows.
const ELEMENTS: usize = 2_000;

fn main() -> ExitCode {
    let words: Vec<String> = std::env::args().skip(1).collect();
    let elements = words.iter().find_map(|word| word.parse().ok()).unwrap_or(ELEMENTS);
    let only = words.iter().find(|word| word.parse::<usize>().is_err());
    let only = only.map_or("", String::as_str);
    let broker = OttlaOptions::default().set("auto.create.topics.enable", false).start();
    println!("{}", Cost::header());
    let mut beyond = 0;
    let measured = measure(&broker, Plan { elements, only, ends: false }, |cost| {
        println!("{cost}");
        beyond += usize::from(!cost.passes());
    });
    if let Err(error) = measured {
        eprintln!("{error}");
        return ExitCode::FAILURE;
    }
    println!("{beyond} beyond their bounds");
    if beyond == 0 { ExitCode::SUCCESS } else { ExitCode::FAILURE }
}

//! Prints what each request costs the broker, in every version, when it consists of many small
//! elements: `costs [NAME] [ELEMENTS]`. Exits with code 1 if a row exceeds its bounds.

use std::process::ExitCode;

use ottla_integration::OttlaOptions;
use ottla_integration::costs::{Cost, Plan, measure};

/// The default number of elements in the smaller request of each row.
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

//! Fuzzes the readers of JKS, PKCS#12 and PEM stores, and the certificate parser behind them. The
//! files in `actors/tls/fixtures` are a good first corpus.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_tls::{Passwords, Store};

fuzz_target!(|data: &[u8]| {
    // Without a store password no checksum shields the parsers. The key's is that of the fixtures.
    let passwords = Passwords { store: None, key: Some("store-secret") };
    drop(Store::read(data, passwords));
    drop(Store::read(&[&[0xfe, 0xed, 0xfe, 0xed, 0, 0, 0, 2], data].concat(), passwords));
});

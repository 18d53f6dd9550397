//! Compresses the tables of types and of their properties: a fifth of their size goes into a function's binary.

#![allow(
    clippy::disallowed_macros,
    clippy::disallowed_methods,
    reason = "it talks with cargo, in files and on its output"
)]

use std::io::Write as _;
use std::path::Path;
use std::{env, fs};

use flate2::Compression;
use flate2::write::DeflateEncoder;

fn main() -> Result<(), Box<dyn std::error::Error>> {
    let types_length = compress("types")?;
    println!("cargo::rustc-env=TYPES_LENGTH={types_length}");
    compress("properties")?;
    Ok(())
}

/// Writes a compressed table to `OUT_DIR`, and returns the length of the uncompressed table.
fn compress(name: &str) -> Result<usize, Box<dyn std::error::Error>> {
    let path = format!("src/schema/{name}.txt");
    println!("cargo::rerun-if-changed={path}");
    let table = fs::read(path)?;
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::best());
    encoder.write_all(&table)?;
    let out = env::var_os("OUT_DIR").ok_or("cargo gives build scripts OUT_DIR")?;
    fs::write(Path::new(&out).join(format!("{name}.deflate")), encoder.finish()?)?;
    Ok(table.len())
}

//! A plain `cargo test` runs only the quick test programs. This one says so.

#![allow(clippy::print_stdout, reason = "the message is all that this program is for")]

fn main() {
    println!("`cargo test` leaves out the end-to-end tests and the searches. Use `cargo xtask test`.\n");
}

//! A plain `cargo test` runs only the quick test programs. This one says so.

fn main() {
    println!("`cargo test` leaves out the end-to-end tests and the searches. Use `cargo xtask test`.\n");
}

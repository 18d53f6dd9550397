//! The build script of all functions.

#![expect(clippy::print_stdout, reason = "this is how cargo is told")]

fn main() {
    println!("cargo::rerun-if-changed=../link.rs");
    // The program gets fixed addresses, as Go programs do, so it needs no relocation when it starts. This
    // saves a quarter of the time until it asks Lambda for its first event, and 5% of its size.
    if std::env::var("CARGO_CFG_TARGET_OS").is_ok_and(|system| system == "linux") {
        println!("cargo::rustc-link-arg-bins=-no-pie");
    }
}

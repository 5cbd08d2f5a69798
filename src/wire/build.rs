//! Compiles the protocol with protox, so that no protoc is needed on the machine.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=quorate.proto");
    Ok(tonic_prost_build::configure().compile_fds(protox::compile(["quorate.proto"], ["."])?)?)
}

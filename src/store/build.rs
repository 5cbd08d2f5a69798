//! Compiles etcd's protocol with protox, so that no protoc is needed on the machine.

fn main() -> Result<(), Box<dyn std::error::Error>> {
    println!("cargo:rerun-if-changed=etcd/etcd.proto");
    let descriptors = protox::compile(["etcd.proto"], ["etcd"])?;
    Ok(tonic_prost_build::configure().build_server(false).compile_fds(descriptors)?)
}

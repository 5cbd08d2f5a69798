//! Network messages, before and after protobuf decoding.
#![no_main]

#[allow(dead_code, reason = "each target uses one")]
mod parsers;

libfuzzer_sys::fuzz_target!(|data: &[u8]| {
    parsers::wire(data);
});

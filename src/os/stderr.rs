//! Writing to standard error without a panic, if it is a closed pipe or a full disk.

/// Like `eprint!`, but ignores a failure.
#[macro_export]
macro_rules! err {
    ($($arg:tt)*) => {
        drop(std::io::Write::write_fmt(&mut std::io::stderr(), format_args!($($arg)*)))
    };
}

/// The same for `eprintln!`.
#[macro_export]
macro_rules! errln {
    () => { $crate::err!("\n") };
    ($($arg:tt)*) => { $crate::err!("{}\n", format_args!($($arg)*)) };
}

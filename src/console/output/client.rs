//! Runs the user's own client in the console's terminal.

use quorate_model::text::visible;
use quorate_os::errln;
use tokio::process::{Child, Command};

use crate::event::Client;

/// With job control, Ctrl-C reaches only the client, and not the console or a lab that it runs. After a failure, its
/// message stays until the user has read it.
const SCRIPT: &str =
    r#"trap : INT; "$@" || { printf '\nPress Enter to return to the console. '; read -r _; }"#;

pub(crate) fn start(
    Client { title, program, arguments, database }: &Client,
) -> std::io::Result<Child> {
    errln!("quorate: {}. Quit it to return to the console.", visible(title));
    // As an argument, a database's name could be a connection string.
    let database =
        database.clone().or(std::env::var("PGDATABASE").ok()).unwrap_or("postgres".into());
    Command::new("sh")
        .args(["-mc", SCRIPT, "sh", program])
        .args(arguments)
        .env("PGDATABASE", database)
        // It would take precedence over the host.
        .env_remove("PGHOSTADDR")
        .spawn()
}

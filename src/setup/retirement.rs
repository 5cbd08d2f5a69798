//! A node that leaves its cluster for good, in the shared files and in the directory that `init` wrote.

use std::path::Path;

use serde_json::{Value, json};

use crate::SetupError;
use crate::edit::edited;

/// One of the shared files, without the node. If that is the bootstrap node, `primary` takes its place.
pub fn without(name: &str, primary: &str, path: &Path, text: &str) -> Result<String, SetupError> {
    let remove = |list: &mut Value, is_it: &dyn Fn(&Value) -> bool| {
        list.as_array_mut().into_iter().for_each(|items| items.retain(|item| !is_it(item)));
    };
    if path.ends_with("allowlist.yaml") {
        return edited(path, text, "identities", |all| remove(all, &|one| one["name"] == name));
    } else if !path.ends_with("cluster.yaml") {
        return Ok(text.into());
    }
    let mut is_bootstrap = false;
    let text = edited(path, text, "nodes", |nodes| {
        let mut all = nodes.as_array().into_iter().flatten();
        is_bootstrap = all.any(|node| node["node_id"] == name && node["role"] == "primary");
        remove(nodes, &|node| node["node_id"] == name);
    })?;
    let text = edited(path, &text, "nodes", |nodes| {
        let all = nodes.as_array_mut().into_iter().flatten();
        all.filter(|node| is_bootstrap && node["node_id"] == primary)
            .for_each(|node| node["role"] = json!("primary"));
    })?;
    let mut orphaned = None;
    let text = edited(path, &text, "routes", |routes| {
        for route in routes.as_array_mut().into_iter().flatten() {
            if route["nodes"] == json!([name]) || route["nodes"] == name {
                orphaned = Some(route["name"].to_string());
            }
            route
                .get_mut("nodes")
                .into_iter()
                .for_each(|nodes| remove(nodes, &|node| node == name));
        }
    })?;
    // A route without nodes would move to the primary's host.
    orphaned.map_or(Ok(text), |route| {
        Err(SetupError::Invalid(format!(
            "only {name} runs the route {route}; move or remove that first"
        )))
    })
}

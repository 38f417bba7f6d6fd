//! Finds the streams that source from or mirror those of a run, and so store its load again.

use serde_json::Value;

/// A stream that copies messages of the run.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Replication<'a> {
    /// Its stream info.
    pub(super) info: &'a Value,
    pub(super) routes: Vec<Route>,
}

/// One way in which messages reach it, directly or through other streams.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Route {
    /// The index of the run's stream at which they start.
    pub(super) origin: usize,
    /// Whether a subject filter may leave some out.
    pub(super) is_filtered: bool,
}

/// Bounds the search among streams that source from each other in many ways.
const MAX_ROUTES: usize = 64;

/// The streams among `listed` that copy from `own`, which are the names of the run's streams.
pub(super) fn find<'a>(own: &[&str], listed: &'a [Value]) -> Vec<Replication<'a>> {
    let mut routes = vec![Vec::new(); listed.len()];
    for (origin, name) in own.iter().enumerate() {
        let route = Route {
            origin,
            is_filtered: false,
        };
        follow(&mut vec![*name], route, listed, &mut routes);
    }
    let streams = listed.iter().zip(routes);
    streams
        .filter(|(info, routes)| !routes.is_empty() && !own.contains(&name_of(info)))
        .map(|(info, routes)| Replication { info, routes })
        .collect()
}

/// Adds `route` to every stream that copies from the last one in `path`.
fn follow<'a>(
    path: &mut Vec<&'a str>,
    route: Route,
    listed: &'a [Value],
    routes: &mut [Vec<Route>],
) {
    let upstream = path[path.len() - 1];
    for (index, info) in listed.iter().enumerate() {
        let config = &info["config"];
        let sources = config["sources"].as_array().into_iter().flatten();
        for link in sources.chain([&config["mirror"]]) {
            // An external link names a stream of another account or domain.
            if link["name"] != upstream || !link["external"].is_null() {
                continue;
            }
            let known = routes[index].iter().filter(|it| it.origin == route.origin);
            if known.count() >= MAX_ROUTES || path.contains(&name_of(info)) {
                continue;
            }
            let has_filter =
                link["filter_subject"].is_string() || link["subject_transforms"].is_array();
            let route = Route {
                is_filtered: route.is_filtered || has_filter,
                ..route
            };
            routes[index].push(route);
            path.push(name_of(info));
            follow(path, route, listed, routes);
            path.pop();
        }
    }
}

fn name_of(info: &Value) -> &str {
    info["config"]["name"].as_str().unwrap_or_default()
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn follows_chains_but_not_cycles() {
        let listed = [
            json!({ "name": "OWN", "sources": [{ "name": "BOTH" }] }),
            json!({ "name": "BOTH", "sources": [{ "name": "OWN" }, { "name": "MIRROR" }] }),
            json!({ "name": "MIRROR", "mirror": { "name": "OWN", "filter_subject": "a" } }),
            json!({ "name": "REMOTE", "mirror": { "name": "OWN", "external": { "api": "x" } } }),
            json!({ "name": "OTHER" }),
        ]
        .map(|config| json!({ "config": config }));
        let found = find(&["OWN"], &listed);
        let filters = |copy: &Replication<'_>| -> Vec<bool> {
            copy.routes.iter().map(|route| route.is_filtered).collect()
        };
        let found: Vec<_> = found
            .iter()
            .map(|it| (name_of(it.info), filters(it)))
            .collect();
        assert_eq!(found, [("BOTH", vec![false, true]), ("MIRROR", vec![true])]);
    }
}

//! The OpenAPI description, which is made from the route table.

use std::collections::BTreeMap;

use actix_web::web;
use serde_json::{Value, json};

use crate::route::{Components, describe};
use crate::state::State;
use crate::{Access, ApiError, Route};

pub(crate) fn routes() -> Vec<Route> {
    let serve = async |state: web::Data<State>| web::Json(document(&state.routes));
    vec![Route::get("/api/openapi.json", Access::Public, "Describes all routes", serve)]
}

fn document(routes: &[Route]) -> Value {
    let (mut paths, mut components) = (json!({}), Components::new());
    for route in routes {
        let (path, method) = (route.path.replace(":.*}", "}"), route.method.as_str());
        paths[&path][method.to_ascii_lowercase()] = operation(route, &path, &mut components);
    }
    let scheme = |name| json!({"type": "http", "scheme": name});
    json!({
        "openapi": "3.1.0",
        "info": {"title": "Ottla", "version": env!("CARGO_PKG_VERSION")},
        "servers": [{"url": ".."}],
        "security": [{"basic": []}, {"bearer": []}],
        "paths": paths,
        "components": {
            "schemas": BTreeMap::from_iter(components),
            "securitySchemes": {"basic": scheme("basic"), "bearer": scheme("bearer")},
        },
    })
}

fn operation(route: &Route, path: &str, components: &mut Components) -> Value {
    let media_type = route.rules.media_type.unwrap_or("application/json");
    let names = path.split('{').filter_map(|rest| Some(rest.split_once('}')?.0));
    let in_path = names.map(
        |name| json!({"name": name, "in": "path", "required": true, "schema": {"type": "string"}}),
    );
    let in_query = route.queries.iter().flat_map(|query| query()).map(|it| json!(it));
    let error = json!({media_type: {"schema": describe::<ApiError>(components)}});
    let mut operation = json!({
        "summary": route.summary,
        "description": route.rules.access.to_string(),
        "tags": [path.trim_start_matches("/api").split('/').nth(1)],
        "parameters": in_path.chain(in_query).collect::<Vec<_>>(),
        "responses": {
            "2XX": {"description": "Success"},
            "default": {"description": "Failure", "content": error},
        },
        "x-read-only": route.rules.is_safe,
        "x-access": match route.rules.access {
            Access::Public => "public",
            Access::Filtered(_) => "filtered",
            _ => "checked",
        },
    });
    if route.rules.access == Access::Public {
        operation["security"] = json!([]);
    }
    if let Some(returns) = route.returns {
        operation["responses"]["2XX"]["content"][media_type]["schema"] = json!(returns(components));
    }
    if let Some(body) = route.body {
        operation["requestBody"]["content"][media_type]["schema"] = json!(body(components));
    }
    if let Some(example) = route.example.and_then(|it| it.parse::<Value>().ok()) {
        operation["requestBody"]["content"][media_type]["example"] = example;
    }
    operation
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The console's types are generated from this file, so that no broker has to run for that.
    #[test]
    fn the_console_has_the_current_schemas() {
        let path = concat!(env!("CARGO_MANIFEST_DIR"), "/console/schemas.json");
        let current = format!("{:#}\n", document(&crate::all_routes())["components"]["schemas"]);
        if std::env::var_os("OTTLA_TEST_UPDATE").is_some() {
            std::fs::write(path, &current).unwrap();
        }
        assert!(
            std::fs::read_to_string(path).unwrap() == current,
            "run this test with OTTLA_TEST_UPDATE=1, then `node types.js` in services/http/console"
        );
    }

    #[test]
    fn no_route_or_schema_hides_another() {
        let (mut components, mut paths) = (Components::new(), BTreeMap::new());
        let mut endpoints = std::collections::BTreeSet::new();
        for route in crate::all_routes() {
            operation(&route, route.path, &mut components);
            assert!(endpoints.insert((route.method.to_string(), route.path)), "{}", route.path);
            let shape: Vec<_> = route.path.split('/').map(|it| it.split('{').next()).collect();
            assert_eq!(*paths.entry(shape).or_insert(route.path), route.path);
            assert!(route.example.is_none_or(|it| it.parse::<Value>().is_ok()), "{}", route.path);
        }
        let mut schemas = BTreeMap::new();
        components.retain(|(name, it)| schemas.entry(name.clone()).or_insert(it.clone()) != it);
        let ambiguous: Vec<_> = components.iter().map(|(name, _)| name).collect();
        assert!(ambiguous.is_empty(), "different types share a name: {ambiguous:?}");
    }
}

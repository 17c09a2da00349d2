//! Serves the web console. Its sources are in `console/`, and its bundle is committed, so that a
//! build needs no Node.

use std::future::ready;

use actix_web::HttpResponse;

use crate::{Access, Route};

macro_rules! file_route {
    ($path:literal, $file:literal, $media_type:literal) => {
        Route::get($path, Access::Public, "A file of the console", || {
            let body = include_bytes!(concat!("../console/dist/", $file));
            ready(HttpResponse::Ok().content_type($media_type).body(&body[..]))
        })
    };
}

pub(crate) fn routes() -> Vec<Route> {
    vec![
        file_route!("/", "index.html", "text/html"),
        file_route!("/assets/main.js", "main.js", "text/javascript"),
        file_route!("/assets/main.css", "main.css", "text/css"),
        file_route!("/assets/icon.svg", "icon.svg", "image/svg+xml"),
        file_route!("/assets/licenses.txt", "licenses.txt", "text/plain; charset=utf-8"),
        file_route!("/assets/font.woff2", "font.woff2", "font/woff2"),
    ]
}

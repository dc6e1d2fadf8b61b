//! The dashboard's files: served to everybody, with what a browser must be told about them.

use crate::node::{Node, send};

#[tokio::test]
async fn the_page_comes_with_its_policy() {
    let node = Node::start().await;
    for (path, kind) in [
        ("/", "text/html; charset=utf-8"),
        ("/assets/app.js", "text/javascript; charset=utf-8"),
        ("/assets/pages/keys.js", "text/javascript; charset=utf-8"),
        ("/assets/style.css", "text/css; charset=utf-8"),
    ] {
        let reply = node.get(path).await;
        assert_eq!(reply.status, 200, "{path}");
        assert!(reply.has_header(&format!("content-type: {kind}")), "{reply:?}");
        assert!(reply.has_header("x-content-type-options: nosniff"), "{reply:?}");
        assert!(reply.has_header("cache-control: no-cache"), "{reply:?}");
        let policy = reply.head.lines().find(|line| line.starts_with("content-security-policy:"));
        let policy = policy.unwrap();
        for part in ["default-src 'none'", "script-src 'self'", "frame-ancestors 'none'"] {
            assert!(policy.contains(part), "{policy}");
        }
        assert!(!policy.contains("unsafe"), "{policy}");
    }
}

#[tokio::test]
async fn a_browser_that_has_a_file_is_told_so() {
    let node = Node::start().await;
    let first = node.get("/").await;
    let tag = first.head.lines().find_map(|line| line.strip_prefix("etag: ")).unwrap().to_owned();
    let known = format!("If-None-Match: {tag}\r\n");
    let again = send(node.address, "GET", "/", &known, "").await;
    assert_eq!((again.status, again.body.as_str()), (304, ""));
    assert!(again.has_header(&format!("etag: {tag}")), "{again:?}");
    let other = send(node.address, "GET", "/assets/app.js", &known, "").await;
    assert_eq!(other.status, 200);
}

#[tokio::test]
async fn nothing_else_answers_the_page() {
    let node = Node::start().await;
    for path in ["/queues", "/index.html", "/assets", "/assets/", "/assets/none.js", "/favicon.ico"]
    {
        let reply = node.get(path).await;
        assert_eq!(reply.status, 404, "{path}");
        assert!(reply.has_header("content-type: application/json"), "{reply:?}");
    }
    assert_eq!(node.post("/", "").await.status, 405);
    let head = node.send("HEAD", "/", "").await;
    assert_eq!((head.status, head.body.as_str()), (200, ""));
}

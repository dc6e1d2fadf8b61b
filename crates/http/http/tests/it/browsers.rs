//! A page of another origin cannot pop, client libraries can, and no API response is cached.

use queen_api::Place;

use crate::node::{Node, send};

const CHROME: &str = "User-Agent: Mozilla/5.0 (X11; Linux x86_64) AppleWebKit/537.36 (KHTML, like Gecko) Chrome/140.0.0.0 Safari/537.36\r\n";
const FIREFOX: &str =
    "User-Agent: Mozilla/5.0 (X11; Linux x86_64; rv:140.0) Gecko/20100101 Firefox/140.0\r\n";
const POP: &str = "/api/v1/pop/queue/q";

async fn is_refused(node: &Node, path: &str, headers: &str) -> bool {
    let reply = send(node.address, "GET", path, headers, "").await;
    assert!(matches!(reply.status, 200 | 204 | 403), "{path} {headers} {reply:?}");
    reply.status == 403
}

#[tokio::test]
async fn a_browser_must_show_that_its_pop_is_same_origin() {
    let node = Node::start().await;
    for path in [
        POP,
        "/api/v1/pop/queue/q/partition/p",
        "/api/v1/pop?namespace=n",
        "/api/v1/ephemeral/pop?queue=q",
    ] {
        assert!(is_refused(&node, path, CHROME).await && is_refused(&node, path, FIREFOX).await);
    }
    assert!(!is_refused(&node, "/api/v1/resources/queues", CHROME).await);
    for (header, expected) in [
        ("Referer: http://evil.example/", true),
        ("Referer: http://queen.evil.example/", true),
        ("Referer: http://queen:8080/", true),
        ("Sec-Fetch-Site: same-site", true),
        ("Sec-Fetch-Site: none\r\nSec-Purpose: prefetch", true),
        ("Authorization: Basic dXNlcjpw", true),
        ("Content-Type: text/plain; application/json", true),
        ("Accept: application/json\r\nAccept-Language: *", true),
        ("Referer: http://queen/app/index.html", false),
        ("Origin: http://queen", false),
        ("Sec-Fetch-Site: same-origin", false),
        ("Sec-Fetch-Site: none", false),
        ("Authorization: Bearer a.b.c", false),
        ("Content-Type: application/json; charset=utf-8", false),
    ] {
        assert_eq!(
            is_refused(&node, POP, &format!("{CHROME}{header}\r\n")).await,
            expected,
            "{header}"
        );
    }
}

#[tokio::test]
async fn client_libraries_are_not_taken_for_browsers() {
    let node = Node::start().await;
    for headers in [
        "User-Agent: python-httpx/0.28.1\r\nAccept: */*",
        "User-Agent: node\r\nAccept-Language: *\r\nSec-Fetch-Mode: cors",
        "User-Agent: Go-http-client/1.1\r\nReferer: http://redirecting.example/",
        "User-Agent: curl/8.5.0",
        "User-Agent: Wget/1.21.3",
        "User-Agent: Mozilla/5.0 (Windows NT 10.0; Microsoft Windows 10.0.22631; en-US) PowerShell/7.4.1",
        "User-Agent: Mozilla/5.0 (Windows NT; Windows NT 10.0; en-US) WindowsPowerShell/5.1.22621.1",
        "User-Agent: Java/11.0.2\r\nAccept: text/html, image/gif, image/jpeg, *; q=.2, */*; q=.2",
    ] {
        assert!(!is_refused(&node, POP, &format!("{headers}\r\n")).await, "{headers}");
    }
}

#[tokio::test]
async fn the_follower_checks_and_the_leader_does_not_check_again() {
    let (leader, follower) = (Node::start().await, Node::start().await);
    *follower.fake.place.lock().unwrap() = Some(Place::At(leader.address.to_string()));
    assert!(is_refused(&follower, POP, CHROME).await);
    for proof in ["Referer: http://queen/", "Sec-Fetch-Site: same-origin"] {
        assert!(!is_refused(&follower, POP, &format!("{CHROME}{proof}\r\n")).await, "{proof}");
    }
}

#[tokio::test]
async fn no_api_response_may_be_cached() {
    let node = Node::start().await;
    for path in [POP, "/api/v1/resources/queues", "/health", "/api/v1/unknown", "/api/v1/push"] {
        assert!(node.get(path).await.has_header("cache-control: no-store"), "{path}");
    }
    assert!(!node.get("/").await.head.contains("no-store"));
}

#[tokio::test]
async fn behind_a_proxy_that_replaces_the_host_only_a_same_origin_page_may_write() {
    let node = Node::start().await;
    let body = r#"{"items":[{"queue":"q","payload":1}]}"#;
    for (site, expected) in [
        ("Sec-Fetch-Site: same-origin\r\n", 201),
        ("Sec-Fetch-Site: same-site\r\n", 403),
        ("Sec-Fetch-Site: cross-site\r\n", 403),
        ("Sec-Fetch-Site: none\r\n", 403),
        ("", 403),
    ] {
        let headers = format!("{CHROME}Origin: https://queen.example\r\n{site}");
        let reply = send(node.address, "POST", "/api/v1/push", &headers, body).await;
        assert_eq!(reply.status, expected, "{site}");
    }
}

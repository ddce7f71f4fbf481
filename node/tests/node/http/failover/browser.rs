//! The manual's web page in Chromium, behind a load balancer.

use super::{Addresses, Record, assert_received, create_topic, post, stored, until};
use crate::cluster::harness::DevCluster;
use crate::page::browser::Browser;
use std::io::{BufRead, BufReader, Write, copy};
use std::net::{Shutdown, TcpListener, TcpStream};
use std::thread::spawn;

const MANUAL: &str = include_str!("../../../../../docs/http.md");

fn listen() -> (TcpListener, String) {
    let listener = TcpListener::bind("127.0.0.1:0").expect("a port is free");
    let address = listener.local_addr().expect("it is bound").to_string();
    (listener, address)
}

/// Responds to every request with `page`.
fn serve_page(listener: &TcpListener, page: &str) {
    for mut socket in listener.incoming().flatten() {
        let response = format!("HTTP/1.0 200 OK\r\nContent-Type: text/html\r\n\r\n{page}");
        spawn(move || {
            BufReader::new(&socket).lines().map_while(Result::ok).find(String::is_empty);
            socket.write_all(response.as_bytes())
        });
    }
}

/// Proxies each connection to the first node that accepts it.
fn balance(listener: &TcpListener, addresses: &Addresses) {
    for client in listener.incoming().flatten() {
        let Some(node) = (0..3).find_map(|turn| TcpStream::connect(addresses.at(turn)).ok()) else {
            continue;
        };
        for ends in [[&client, &node], [&node, &client]] {
            let [mut from, mut to] = ends.map(|end| end.try_clone().expect("a descriptor is free"));
            spawn(move || {
                // Shut down the other side after both EOF and errors.
                let _ = copy(&mut from, &mut to);
                to.shutdown(Shutdown::Both)
            });
        }
    }
}

#[test]
fn the_page_of_the_manual_misses_nothing_when_its_node_dies() {
    let Some(mut browser) = Browser::start() else { return };
    let (site, site_address) = listen();
    let (balancer, balancer_address) = listen();
    let cluster = DevCluster::start(&["--set", &format!("highwater.http.origins=http://{site_address}")]);
    let addresses = Addresses::of(&cluster);
    create_topic(&cluster, &addresses);
    let page = MANUAL
        .split("<<'END'\n")
        .nth(1)
        .and_then(|rest| rest.split("\nEND").next())
        .expect("the manual contains a web page");
    let page = page.replace("127.0.0.1:8082", &balancer_address);
    spawn(move || serve_page(&site, &page));
    let nodes = addresses.clone();
    spawn(move || balance(&balancer, &nodes));
    let post_positions = |value: &str| {
        for key in ["rider-8", "rider-7"] {
            until("a 200", || post(&addresses.at(2), key, value).is_some());
        }
    };
    let page_contains = |value: &str| format!("document.body.innerText.includes('{value}')");

    browser.open(&format!("http://{site_address}/"));
    browser.until("events.readyState === EventSource.OPEN");
    browser.value(
        "shown = []; events.addEventListener('message', (event) => shown.push(JSON.parse(event.data)))",
    );
    post_positions("before");
    browser.until(&page_contains("before"));
    cluster.node("kill", 1);
    post_positions("after a kill");
    browser.until(&page_contains("after a kill"));
    cluster.node("start", 1);
    cluster.wait_in_sync();
    addresses.refresh(&cluster);
    cluster.node("stop", 2);
    post_positions("after a stop");

    // With this media type the browser sends a preflight first.
    let request = format!(
        "fetch('http://{balancer_address}/topics/riders', {{ method: 'POST', headers: {{ 'Content-Type': 'application/json' }}, \
         body: JSON.stringify({{ records: [{{ key: 'rider-7', value: 'from the page' }}] }}) }}).then((answer) => answer.status)"
    );
    until("a 200 for the page", || browser.value(&request) == 200);

    let mut log = stored(&cluster);
    log.retain(|record| record.key == "rider-7");
    browser.until(&format!("shown.length >= {}", log.len()));
    let received = browser.value("shown");
    assert_received(
        received.as_array().expect("a list").iter().map(|record| Record::new(record, record)).collect(),
        &log,
    );
}

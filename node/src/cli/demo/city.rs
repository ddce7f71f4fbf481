//! Generates a town from a seed, and simulates its riders.

use highwater_core::random::SplitMix64;
use serde::Serialize;
use std::collections::VecDeque;

const COLUMNS: usize = 12;
const ROWS: usize = 8;
/// How far apart corners are.
const BLOCK_METRES: f64 = 120.0;
/// The percentage of streets to remove, provided that every corner stays reachable.
const GAPS_PERCENT: u64 = 22;

const AVENUES: [&str; COLUMNS] = [
    "Harbour", "Mill", "Station", "Linden", "Market", "Tower", "Garden", "Bridge", "Orchard", "Cannery",
    "Lock", "Canal",
];
const ROADS: [&str; ROWS] = ["North", "Brewer", "Chapel", "Baker", "School", "Weaver", "Potter", "Quay"];

/// Corners, and the streets between them.
#[derive(Clone, Debug, Serialize)]
pub(super) struct City {
    /// In blocks from the north-western corner.
    pub(super) corners: Vec<[f64; 2]>,
    pub(super) streets: Vec<Street>,
}

/// A street from corner to corner.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Street {
    pub(super) from: usize,
    pub(super) to: usize,
    pub(super) name: String,
}

/// Between 0 and 1.
fn fraction(random: &mut SplitMix64) -> f64 {
    (random.next_u64() >> 11) as f64 / (1_u64 << 53) as f64
}

impl City {
    pub(super) fn new(seed: u64) -> Self {
        let mut random = SplitMix64::new(seed);
        let mut bend = |at: usize| at as f64 + 0.5 + (fraction(&mut random) - 0.5) * 0.5;
        let corners = (0..COLUMNS * ROWS).map(|at| [bend(at % COLUMNS), bend(at / COLUMNS)]).collect();
        let mut city = Self { corners, streets: Vec::new() };
        for at in 0..COLUMNS * ROWS {
            let (column, row) = (at % COLUMNS, at / COLUMNS);
            if column + 1 < COLUMNS {
                city.streets.push(Street { from: at, to: at + 1, name: format!("{} Road", ROADS[row]) });
            }
            if row + 1 < ROWS {
                let name = format!("{} Street", AVENUES[column]);
                city.streets.push(Street { from: at, to: at + COLUMNS, name });
            }
        }
        let mut at = 0;
        while at < city.streets.len() {
            let street = city.streets.remove(at);
            if random.next_u64() % 100 >= GAPS_PERCENT || city.route(street.from, street.to).is_none() {
                city.streets.insert(at, street);
                at += 1;
            }
        }
        city
    }

    /// Returns the corners after `from` on a route to `to` with the fewest streets.
    fn route(&self, from: usize, to: usize) -> Option<VecDeque<usize>> {
        // Search backwards from `to`, so that the steps come out in order.
        let mut next = vec![None; self.corners.len()];
        next[to] = Some(to);
        let mut seen = VecDeque::from([to]);
        while let Some(at) = seen.pop_front() {
            for street in self.streets.iter().filter(|street| street.from == at || street.to == at) {
                let other = street.from + street.to - at;
                if next[other].is_none() {
                    next[other] = Some(at);
                    seen.push_back(other);
                }
            }
        }
        let mut route = VecDeque::new();
        let mut at = from;
        while at != to {
            at = next[at]?;
            route.push_back(at);
        }
        Some(route)
    }

    fn metres(&self, from: [f64; 2], to: [f64; 2]) -> f64 {
        (from[0] - to[0]).hypot(from[1] - to[1]) * BLOCK_METRES
    }

    fn street(&self, from: usize, to: usize) -> &str {
        let joins = |street: &&Street| {
            street.from.min(street.to) == from.min(to) && street.from.max(street.to) == from.max(to)
        };
        self.streets.iter().find(joins).map_or("", |street| &street.name)
    }
}

/// A bicycle courier.
#[derive(Clone, Debug)]
pub(super) struct Rider {
    at: [f64; 2],
    last: usize,
    route: VecDeque<usize>,
    metres_per_second: f64,
    random: SplitMix64,
}

/// A rider's position, from which the demo builds a record.
#[derive(Clone, Debug, Serialize)]
pub(super) struct Position {
    pub(super) x: f64,
    pub(super) y: f64,
    pub(super) speed: f64,
    pub(super) street: String,
    /// The remaining distance in metres to the customer at `to`.
    pub(super) left: f64,
    pub(super) to: [f64; 2],
}

impl Rider {
    pub(super) fn new(city: &City, seed: u64) -> Self {
        let mut random = SplitMix64::new(seed);
        let last = random.next_u64() as usize % city.corners.len();
        // Unrealistically fast, so that the movement is visible.
        let metres_per_second = 12.0 + fraction(&mut random) * 14.0;
        Self { at: city.corners[last], last, route: VecDeque::new(), metres_per_second, random }
    }

    /// Advances the rider by `seconds`.
    pub(super) fn ride(&mut self, city: &City, seconds: f64) -> Position {
        let mut metres = self.metres_per_second * seconds;
        loop {
            let Some(next) = self.route.front().copied() else {
                let customer = self.random.next_u64() as usize % city.corners.len();
                self.route = city.route(self.last, customer).expect("every corner can be reached");
                if self.route.is_empty() {
                    // The customer is at the current corner.
                    break;
                }
                continue;
            };
            let (to, left) = (city.corners[next], city.metres(self.at, city.corners[next]));
            if left > metres {
                let part = metres / left;
                self.at = [0, 1].map(|axis| self.at[axis] + (to[axis] - self.at[axis]) * part);
                break;
            }
            metres -= left;
            (self.at, self.last) = (to, next);
            self.route.pop_front();
        }
        self.position(city)
    }

    fn position(&self, city: &City) -> Position {
        let (mut left, mut from) = (0.0, self.at);
        for corner in &self.route {
            left += city.metres(from, city.corners[*corner]);
            from = city.corners[*corner];
        }
        let street = self.route.front().map_or("", |next| city.street(self.last, *next));
        let [x, y] = self.at;
        let to = city.corners[self.route.back().copied().unwrap_or(self.last)];
        Position { x, y, speed: self.metres_per_second, street: street.to_owned(), left, to }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_town_can_be_crossed_and_its_riders_stay_on_its_streets() {
        for seed in 0..20 {
            let city = City::new(seed);
            assert!(city.streets.len() < 2 * COLUMNS * ROWS - COLUMNS - ROWS, "some streets are missing");
            assert!((0..city.corners.len()).all(|corner| city.route(0, corner).is_some()), "{seed}");
            let mut rider = Rider::new(&city, seed);
            for _ in 0..500 {
                let before = rider.at;
                let position = rider.ride(&city, 0.2);
                let ridden = city.metres(before, rider.at);
                assert!(ridden <= rider.metres_per_second * 0.2 + 1e-6, "{seed}: {ridden}");
                assert!(
                    position.left >= 0.0 && (position.left == 0.0 || !position.street.is_empty()),
                    "{seed}: {position:?}"
                );
            }
        }
    }
}

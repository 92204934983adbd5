//! Generates random changes of regions, links and routes.

use meridian_geo_protocol::{Leg, RouteEpoch, Routes};
use meridian_model::link::{Link, LinkTokens, ShipFrom};
use meridian_model::{Region, RegionSet, UnixMs};

use super::super::model::Model;
use super::{Dice, version_of};
use crate::ControlChange;

pub(in crate::tests) fn region(name: &str) -> Region {
    Region::parse(name).expect("a region")
}

/// As many regions as one too many.
fn crowd() -> Vec<Region> {
    (0..17).map(|number| region(&format!("r{number}"))).collect()
}

/// Mostly, where there is no name yet, one is given.
pub(super) fn change(dice: &mut Dice<'_>, model: &Model) -> ControlChange {
    let roll = dice.below(64);
    if roll < 6 || (model.region.is_none() && roll < 40) {
        return ControlChange::NameRegion {
            region: region(if roll.is_multiple_of(4) { "us" } else { "eu" }),
        };
    }
    let request_id = match dice.below(4) {
        0 => format!("r-{}", dice.roll()),
        _ => String::new(),
    };
    match roll {
        6..=28 => put_link(dice, model, request_id),
        29..=35 => {
            let known = dice.pick(model.links.values()).filter(|_| roll > 29);
            let version = known.map_or(7, |known| known.version);
            let region = known.map_or_else(|| region("nowhere"), |known| known.region.clone());
            ControlChange::RemoveLink { region, expected_version: version_of(dice, version), request_id }
        }
        36..=51 => set_regions(dice, model, request_id),
        _ => set_routes(dice, model, request_id),
    }
}

fn put_link(dice: &mut Dice<'_>, model: &Model, request_id: String) -> ControlChange {
    let name = match dice.below(16) {
        0..=1 => "eu",
        2..=7 => "us",
        8..=11 => "ap",
        _ => "sa",
    };
    let own = model.region.as_ref().is_some_and(|here| here.name() == name);
    let name = if own && dice.below(4) > 0 { "ap" } else { name };
    let known = model.links.get(&region(name));
    let mut link = known.cloned().unwrap_or_else(|| Link {
        region: region(name),
        endpoints: vec!["us-1:7175".into(), "[::1]:65535".into(), "10.0.0.1:1".into()],
        tokens: LinkTokens::default(),
        bytes_per_second: None,
        paused: false,
        ship_from: ShipFrom::Retained,
        version: 77,
    });
    match dice.below(28) {
        0 => link.endpoints.clear(),
        1 => link.endpoints = vec!["us-1:7175".into(); 17],
        2 => link.endpoints[0] = "us-1".into(),
        3 => {
            link.endpoints[0] =
                ["us-1:0", ":1", "us-1:65536", "us-1:+1", "us-1/x:1"][dice.below(5) as usize].into()
        }
        4 => link.endpoints = vec![format!("{}:1", "a".repeat(511))],
        5..=6 => link.tokens.shown = "t".repeat(257),
        7 => link.tokens.shown = "a b".into(),
        8 => link.tokens.believed = vec![[7; 32]; 3],
        9 => link.bytes_per_second = Some(0),
        10 | 24..=27 => {
            link.ship_from = match link.ship_from {
                ShipFrom::Retained => ShipFrom::Time(UnixMs(7)),
                ShipFrom::Time(_) => ShipFrom::Retained,
            }
        }
        11 => link.tokens = LinkTokens { shown: "t".repeat(256), believed: vec![[7; 32], [8; 32]] },
        12 => link.bytes_per_second = Some(1 + dice.roll()),
        13 => link.paused = !link.paused,
        _ => {}
    }
    let expected_version = match (known, dice.below(8)) {
        (_, 0..=1) => Some(0),
        (Some(known), _) => version_of(dice, known.version),
        (None, 2) => Some(7),
        (None, _) => None,
    };
    ControlChange::PutLink { link: Box::new(link), expected_version, request_id }
}

fn set_regions(dice: &mut Dice<'_>, model: &Model, request_id: String) -> ControlChange {
    let (tenant, namespace) = match dice.below(8) {
        0 => ("default".to_owned(), "nowhere".to_owned()),
        1 => ("default".to_owned(), "default".to_owned()),
        2..=4 => model.namespaces.keys().next_back().cloned().unwrap_or_default(),
        _ => dice.pick(model.namespaces.keys()).cloned().unwrap_or_default(),
    };
    let here = model.region.clone().unwrap_or_else(|| region("eu"));
    let linked = || model.links.keys();
    let others = ["us", "ap", "sa", "eu"].map(region);
    let roll = dice.below(32);
    let named: Vec<Region> = match roll {
        0 => crowd(),
        1 => linked().cloned().collect(),
        2..=10 => std::iter::once(here).chain(linked().cloned()).collect(),
        11..=12 => vec![here],
        13 => crowd(),
        14..=15 => linked().cloned().collect(),
        16..=26 => {
            let far = model.behind_a_hop(true).filter(|_| roll < 26).or_else(|| model.behind_a_hop(false));
            std::iter::once(here).chain(far).collect()
        }
        27..=30 => {
            let around = others.iter().filter(|other| **other != here).take(2);
            std::iter::once(&here).chain(around).cloned().collect()
        }
        _ => {
            let bits = dice.roll();
            let chosen = others
                .iter()
                .enumerate()
                .filter(|(at, _)| bits >> at & 1 == 1)
                .map(|(_, other)| other.clone());
            std::iter::once(here).chain(chosen).collect()
        }
    };
    let mut regions = RegionSet::only(&named);
    // Refused for its ways alone.
    let directed = (16..=26).contains(&roll);
    let allowed = match dice.below(16) {
        _ if directed => RegionSet::Everywhere,
        0 => RegionSet::only(&crowd()),
        1..=2 => RegionSet::only(&others[..2]),
        3..=6 => regions.clone(),
        7..=8 => RegionSet::only(&others),
        _ => RegionSet::Everywhere,
    };
    if roll == 12 || roll == 31 {
        regions = RegionSet::Everywhere;
    }
    let known = model
        .region_settings
        .get(&(tenant.clone(), namespace.clone()))
        .map_or(0, |settings| settings.version);
    let expected_version = version_of(dice, known).filter(|_| !directed);
    ControlChange::SetNamespaceRegions { tenant, namespace, regions, allowed, expected_version, request_id }
}

fn set_routes(dice: &mut Dice<'_>, model: &Model, request_id: String) -> ControlChange {
    let [eu, us, ap] = ["eu", "us", "ap"].map(region);
    let leg = |origin: &Region, destination: &Region, upstream: &Region| Leg {
        origin: origin.clone(),
        destination: destination.clone(),
        upstream: upstream.clone(),
    };
    let all = [eu.clone(), us.clone(), ap.clone()];
    let goes_out =
        model.region_settings.values().any(|settings| settings.regions != RegionSet::only(&model.region));
    let shaped = match dice.below(20) {
        0..=1 => Routes::chain(&all),
        2..=3 => Routes::star(&us, &[eu.clone(), ap.clone()]),
        4 => Routes::star(&eu, &[us.clone(), ap.clone()]),
        5 => Routes::aggregation(&[eu.clone(), ap.clone()], &us),
        6 => Routes::aggregation(&[us.clone(), ap.clone()], &eu),
        7 => Routes::full_mesh(&all[..2]),
        8..=11 | 16..=19 if goes_out => Routes::full_mesh(&[eu.clone(), region("mars")]),
        8..=11 => Routes::full_mesh(&all),
        12 => Routes::full_mesh(&crowd()),
        13 => Routes::full_mesh(&[region("ap"), region("sa")]),
        _ => Routes::chain(&[ap.clone(), us.clone(), eu.clone()]),
    };
    let mut legs: Vec<Leg> = shaped.expect("a sound table").legs().collect();
    match dice.below(32) {
        // Two ways to one region, one to itself, one that begins nowhere, one that goes round; and no way at all.
        0 => legs.push(leg(&eu, &us, &ap)),
        1 => legs.push(leg(&eu, &us, &us)),
        2 => legs.push(leg(&eu, &eu, &us)),
        3 => legs = vec![leg(&eu, &us, &ap)],
        4 => legs = vec![leg(&eu, &us, &ap), leg(&eu, &ap, &us)],
        5 => legs.clear(),
        6 => legs.rotate_left(1),
        _ => {}
    }
    let present = model.routes.as_ref().map_or(1, |(epoch, _)| *epoch);
    let epoch = RouteEpoch(match dice.below(8) {
        0 => present,
        1 => present.saturating_sub(1),
        more => present + more - 1,
    });
    ControlChange::SetRoutes { epoch, legs, request_id }
}

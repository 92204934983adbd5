//! Random schedules of tenant metadata replication.
//!
//! Operators act in any region, messages are lost, duplicated and reordered, and homes are handed over and promoted. In
//! the end all regions agree, and only what was deleted is gone.

use std::collections::BTreeMap;
use std::panic::{AssertUnwindSafe, catch_unwind};

use meridian_model::Region;
use meridian_random::{Counts, met};

use super::super::linking::region;
use super::super::{Cluster, create, delete};
use super::stories::{self, act, configure, govern, grow, namespace, settle_orphan, share};
use super::world::{Letter, Said, Shape, World};
use crate::{HomeAction, Mutant, with_mutant};

met!(
    TwoRegions,
    ThreeRegions,
    FourRegions,
    InMesh,
    InStar,
    InChain,
    NamespaceShared,
    NamespaceNarrowed,
    TopicCreated,
    TopicDeleted,
    TopicGrown,
    TopicConfigured,
    NamespaceConfigured,
    ChangedElsewhere,
    HomeHandedOver,
    HomeTakenOver,
    HomePromoted,
    OrphanAdopted,
    OrphanDropped,
    LetterArrived,
    LetterLost,
    LetterRepeated,
    OfferTaken,
    Agreed,
);

const SEEDS: u64 = 3_000;
/// Seeds within which a planted fault must be seen, where no story sees it.
const PLANTED_SEEDS: u64 = 300;
const STEPS: u64 = 60;
const NAMES: [&str; 4] = ["b", "a", "c", "d"];
const TOPICS: [&str; 4] = ["n/x", "n/y", "m/x", "m/y"];

/// xorshift64* (Vigna, 2016): the same seed, the same schedule.
struct Dice(u64);

impl Dice {
    fn below(&mut self, bound: u64) -> u64 {
        self.0 ^= self.0 >> 12;
        self.0 ^= self.0 << 25;
        self.0 ^= self.0 >> 27;
        (self.0.wrapping_mul(0x2545_F491_4F6C_DD1D) >> 33) % bound
    }

    fn of<'a>(&mut self, all: &[&'a str]) -> &'a str {
        all[self.below(all.len() as u64) as usize]
    }
}

struct Run {
    dice: Dice,
    names: Vec<&'static str>,
    world: World,
    /// Without promotions no two regions change what is shared under one epoch.
    promotes: bool,
    changed: BTreeMap<u64, Region>,
    restored: bool,
}

/// `ids`: every region is at the latest feature level, and homes are restored from images.
fn run(seed: u64, ids: bool, met: &mut Coverage) -> Result<(), String> {
    let mut dice = Dice(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1);
    let count = 2 + dice.below(3) as usize;
    let (shape, shaped) =
        [(Shape::Mesh, Met::InMesh), (Shape::Star, Met::InStar), (Shape::Chain, Met::InChain)]
            [dice.below(3) as usize];
    met.met(shaped);
    met.met([Met::TwoRegions, Met::ThreeRegions, Met::FourRegions][count - 2]);
    let names = NAMES[..count].to_vec();
    let promotes = dice.below(2) == 0;
    let mut world = World::new(&names, shape);
    world.watches_digests = false;
    names.iter().filter(|_| ids).for_each(|name| world.finalize(name));
    let mut run = Run { dice, names, world, promotes, changed: BTreeMap::new(), restored: false };
    if !promotes {
        // One region says so first, and everybody hears it.
        let first = run.dice.of(&run.names);
        run.world.ok(first, namespace("n"));
        run.world.ok(first, share("n", &run.names));
        run.world.settle();
    }
    let mut image = None;
    for _ in 0..STEPS {
        run.step(met)?;
        if ids && promotes && run.dice.below(12) == 0 {
            run.back_up_or_restore(&mut image);
        }
        if let Some(why) = run.world.broken.take() {
            return Err(why);
        }
    }
    run.end(met)
}

impl Run {
    fn back_up_or_restore(&mut self, image: &mut Option<(&'static str, Cluster)>) {
        match image.take() {
            Some((name, image)) => {
                self.world.restore(name, image);
                self.restored = true;
            }
            None => {
                let name = self.dice.of(&self.names);
                *image = Some((name, self.world.at(name).clone()));
            }
        }
    }

    fn step(&mut self, met: &mut Coverage) -> Result<(), String> {
        match self.dice.below(10) {
            0..=3 => self.operate(met),
            4 => {
                self.world.speak();
                Ok(())
            }
            5 if self.dice.below(3) == 0 => {
                self.world.finish_deletions();
                Ok(())
            }
            _ => {
                self.carry(met);
                Ok(())
            }
        }
    }

    /// Some letter arrives, or does not, or arrives and comes again.
    fn carry(&mut self, met: &mut Coverage) {
        for _ in 0..1 + self.dice.below(6) {
            if self.world.wire.is_empty() {
                return;
            }
            let at = self.dice.below(self.world.wire.len() as u64) as usize;
            let letter = self.world.wire.swap_remove(at);
            match self.dice.below(8) {
                0 => {
                    met.met(Met::LetterLost);
                    continue;
                }
                1 => {
                    met.met(Met::LetterRepeated);
                    self.world.wire.push(letter.clone());
                }
                _ => met.met(Met::LetterArrived),
            }
            self.deliver(letter, met);
        }
        self.world.wire.truncate(200);
    }

    fn deliver(&mut self, letter: Letter, met: &mut Coverage) {
        let (to, offers) = (letter.to.clone(), matches!(letter.said, Said::Offer(..)));
        let home = |world: &World| world.regions[&to].machine.home("default").map(|row| row.at.clone());
        let before = home(&self.world);
        self.world.deliver(letter);
        let after = home(&self.world);
        let took_over =
            before.as_ref().map(|at| &at.home) != Some(&to) && after.as_ref().map(|at| &at.home) == Some(&to);
        if took_over {
            met.met(Met::HomeTakenOver);
        } else if offers && before != after {
            met.met(Met::OfferTaken);
        }
    }

    fn operate(&mut self, met: &mut Coverage) -> Result<(), String> {
        let (at, topic) = (self.dice.of(&self.names), self.dice.of(&TOPICS));
        let space = &topic[..1];
        let all = self.names.clone();
        let (change, what) = match self.dice.below(24) {
            0..=2 => {
                // It may be there already.
                let _ = self.world.asks(at, namespace(space));
                (share(space, &all), Met::NamespaceShared)
            }
            3 if self.names.len() > 2 => (share(space, &all[..2]), Met::NamespaceNarrowed),
            3..=10 => (create(topic, 1 + self.dice.below(2) as u32, 1, ""), Met::TopicCreated),
            11..=12 => (delete(topic), Met::TopicDeleted),
            13..=15 => (grow(topic, 2 + self.dice.below(2) as u32), Met::TopicGrown),
            16..=17 => (configure(topic, 1 + self.dice.below(9)), Met::TopicConfigured),
            18 => (govern(space, 1 + self.dice.below(9)), Met::NamespaceConfigured),
            19..=20 => (act(HomeAction::HandTo(region(self.dice.of(&all)))), Met::HomeHandedOver),
            21 if self.promotes => (act(HomeAction::Promote), Met::HomePromoted),
            22 => (settle_orphan(topic, true), Met::OrphanAdopted),
            _ => (settle_orphan(topic, false), Met::OrphanDropped),
        };
        let shared = matches!(
            what,
            Met::NamespaceShared
                | Met::TopicCreated
                | Met::TopicDeleted
                | Met::TopicGrown
                | Met::TopicConfigured
                | Met::NamespaceConfigured
        );
        let before = self.world.at(at).machine.home("default").map(|row| row.at.clone());
        match self.world.asks(at, change) {
            Err(refusal) if refusal.reason() == "OTHER_HOME" => met.met(Met::ChangedElsewhere),
            Err(_) => {}
            Ok(_) => {
                met.met(what);
                let after = self.world.at(at).machine.home("default").map(|row| row.at.clone());
                let Some(home) = after.filter(|after| shared && Some(after) != before.as_ref()) else {
                    return Ok(());
                };
                let first = self.changed.entry(home.epoch).or_insert_with(|| region(at)).clone();
                if !self.promotes && first != region(at) {
                    return Err(format!(
                        "{first} and {at} both change what is shared in epoch {}",
                        home.epoch
                    ));
                }
            }
        }
        Ok(())
    }

    /// The network heals, and operators decide what is left to them.
    fn end(mut self, met: &mut Coverage) -> Result<(), String> {
        for _ in 0..4 {
            if !self.world.settle() {
                return Err("they talk for ever".into());
            }
            for name in self.names.clone() {
                let orphans: Vec<String> =
                    self.world.at(name).machine.orphans("default").map(ToString::to_string).collect();
                for orphan in orphans {
                    let adopt = self.dice.below(2) == 0;
                    self.world.ok(name, settle_orphan(&orphan, adopt));
                    met.met(if adopt { Met::OrphanAdopted } else { Met::OrphanDropped });
                }
            }
        }
        if let Some(why) = self.world.broken.take() {
            return Err(why);
        }
        // A restored region may not know that it shares anything, or that it is the home. That takes an operator.
        if !self.restored {
            self.world.agree()?;
        }
        met.met(Met::Agreed);
        Ok(())
    }
}

/// CTL-1, between regions.
#[test]
fn whatever_is_lost_repeated_or_promoted_regions_share_the_same_in_the_end() {
    run_all(false, SEEDS);
}

#[test]
fn schedules_with_topic_ids_converge_and_restores_delete_nothing() {
    run_all(true, SEEDS / 3);
}

fn run_all(ids: bool, default_seeds: u64) {
    let seeds =
        std::env::var("MERIDIAN_HOME_SEEDS").ok().and_then(|n| n.parse().ok()).unwrap_or(default_seeds);
    let mut met = Coverage::default();
    for seed in 1..=seeds {
        if let Err(why) = run(seed, ids, &mut met) {
            panic!("seed {seed}: {why}");
        }
    }
    println!("{seeds} schedules\n{met}");
    assert_eq!(met.rarer_than(seeds / 100), Vec::<String>::new());
}

#[test]
fn every_fault_planted_in_what_regions_tell_each_other_is_seen() {
    let told = |story: &fn()| catch_unwind(AssertUnwindSafe(story)).is_err();
    let unseen = |mutant: &Mutant| {
        with_mutant(*mutant, || {
            let schedule = (1..=PLANTED_SEEDS).find(|seed| {
                let run = catch_unwind(AssertUnwindSafe(|| run(*seed, false, &mut Coverage::default())));
                !matches!(run, Ok(Ok(())))
            });
            let story = stories::ALL.iter().position(told);
            println!("{mutant:?}: schedule {schedule:?}, story {story:?}");
            schedule.is_none() && story.is_none()
        })
    };
    let unseen: Vec<Mutant> = Mutant::HOMES.into_iter().filter(unseen).collect();
    assert_eq!(unseen, Vec::new());
}

//! The shipper, which reads one origin log, filters it and pipelines its frames to one destination.
//!
//! It has no durable state. Each session begins by requesting the destination's watermark and resumes from there.
//! Replies to earlier sessions are ignored, so a lost frame costs one resync, however many frames followed it.

mod event;
mod packing;
mod source;
mod window;

use meridian_model::{Head, LogId, Offset, Region, limits};

pub use self::event::{Action, Event, Stopped};
use self::packing::Packing;
pub use self::source::{Piece, Reading};
use self::window::Window;
use crate::coverage::{Divergence, Refused};
use crate::frame::Item;
use crate::residency::SendFilter;
use crate::route::RouteEpoch;

/// The configuration of a shipper.
#[derive(Clone, Debug)]
pub struct ShipperConfig {
    /// The origin log.
    pub log: LogId,
    /// The destination region.
    pub destination: Region,
    /// Batches that begin below this offset predate the link, and are skipped.
    pub begin: Offset,
    /// The maximum bytes in flight. One frame is always allowed.
    pub window_bytes: usize,
    /// The maximum frame size in bytes, unless a single batch is larger.
    pub frame_bytes: usize,
    /// Whether the log belongs to another region, so that the destination may have more of it than this one.
    pub relays: bool,
}

#[derive(Clone, Debug, PartialEq, Eq)]
enum Phase {
    Disconnected,
    Asking,
    /// The head at [`Shipper::next`].
    Shipping(Head),
    Stopped,
}

/// The state of sending one log to one destination. It is kept in memory only, and is safe to lose.
#[derive(Clone, Debug)]
pub struct Shipper {
    log: LogId,
    filter: SendFilter,
    frame_bytes: usize,
    relays: bool,
    epoch: RouteEpoch,
    phase: Phase,
    connected: bool,
    session: u64,
    reading: bool,
    /// The end offset (exclusive) of the last frame sent.
    next: Offset,
    /// Unknown until a quorum has confirmed it.
    end: Option<Offset>,
    window: Window,
}

impl Shipper {
    /// Creates a disconnected shipper. `session` must be higher than any that an earlier shipper of this log used on
    /// the same stream; a random number or a term will do.
    pub fn new(config: ShipperConfig, epoch: RouteEpoch, session: u64) -> Self {
        Self {
            log: config.log,
            filter: SendFilter { destination: config.destination, begin: config.begin },
            frame_bytes: config.frame_bytes.min(limits::GEO_FRAME_BYTES_MAX),
            relays: config.relays,
            epoch,
            phase: Phase::Disconnected,
            connected: false,
            session,
            reading: false,
            next: Offset(0),
            end: None,
            window: Window::new(config.window_bytes.min(limits::GEO_WINDOW_BYTES_MAX)),
        }
    }

    /// Returns the destination's last reported watermark.
    pub fn watermark(&self) -> Offset {
        self.window.watermark()
    }

    /// Returns the end offset (exclusive) of the last frame sent.
    pub fn next(&self) -> Offset {
        self.next
    }

    /// Returns the current session. Replies to other sessions are ignored.
    pub fn session(&self) -> u64 {
        self.session
    }

    /// Whether the shipper is sending, or waiting for the destination's watermark.
    pub fn is_running(&self) -> bool {
        !matches!(self.phase, Phase::Stopped | Phase::Disconnected)
    }

    /// Changes [`ShipperConfig::frame_bytes`] for the frames that are packed from now on.
    pub fn set_frame_bytes(&mut self, frame_bytes: usize) {
        self.frame_bytes = frame_bytes.min(limits::GEO_FRAME_BYTES_MAX);
    }

    /// Returns the bytes in flight.
    pub fn inflight_bytes(&self) -> usize {
        self.window.bytes()
    }

    /// Handles an event.
    pub fn handle(&mut self, event: Event) -> Vec<Action> {
        match event {
            Event::Connected => {
                self.connected = true;
                self.ask()
            }
            Event::Disconnected => {
                self.connected = false;
                if self.phase != Phase::Stopped {
                    self.phase = Phase::Disconnected;
                }
                Vec::new()
            }
            Event::End(end) => {
                let first = self.end.is_none();
                self.end = Some(end);
                if first { self.ask() } else { self.read_more() }
            }
            Event::Silence if self.window.bytes() > 0 || self.phase == Phase::Asking => self.ask(),
            Event::Watermark { session, watermark, head } if self.is_current(session) => {
                self.on_watermark(watermark, head)
            }
            Event::Refused { session, why } if self.is_current(session) => self.refused(why),
            Event::Read(reading) if self.reading && reading.session == self.session => self.ship(reading),
            Event::Route { epoch, ours } => self.rerouted(epoch, ours),
            Event::Silence | Event::Watermark { .. } | Event::Refused { .. } | Event::Read(_) => Vec::new(),
        }
    }

    fn is_current(&self, session: u64) -> bool {
        self.is_running() && (session == self.session || planted!(OldSessionAccepted))
    }

    /// Begins a session, which invalidates all earlier frames, requests and reads.
    fn ask(&mut self) -> Vec<Action> {
        if self.phase == Phase::Stopped || !self.connected || self.end.is_none() {
            return Vec::new();
        }
        self.session += 1;
        self.phase = Phase::Asking;
        self.reading = false;
        self.window.clear();
        vec![Action::Ask { session: self.session }]
    }

    fn stop(&mut self, why: Stopped) -> Vec<Action> {
        self.phase = Phase::Stopped;
        self.reading = false;
        self.window.clear();
        vec![Action::Stop(why)]
    }

    fn on_watermark(&mut self, watermark: Offset, head: Head) -> Vec<Action> {
        // A relay waits until it has caught up; then heads are compared.
        let end = self.end.unwrap_or(watermark);
        if watermark > end && !self.relays {
            return self.stop(Stopped::Ahead { watermark, end });
        }
        if self.phase == Phase::Asking {
            self.next = watermark;
            self.phase = Phase::Shipping(head);
        }
        self.window.arrived(watermark);
        self.read_more()
    }

    fn refused(&mut self, why: Refused) -> Vec<Action> {
        match why {
            Refused::Gap { .. } if planted!(RefusalIgnored) => Vec::new(),
            // Ask again rather than use the refusal's watermark, so that each session has one starting offset.
            Refused::Gap { .. } => self.ask(),
            Refused::Diverged(divergence) => self.stop(Stopped::Diverged(divergence)),
            // Only the control group decides which route is in force.
            Refused::WrongRoute { .. } => self.stop(Stopped::NotUpstream),
            Refused::ForeignOrigin => self.stop(Stopped::Foreign),
            Refused::Residency { at } => self.stop(Stopped::Residency { at }),
            Refused::Oversized { bytes_max } if bytes_max < self.frame_bytes => {
                self.frame_bytes = bytes_max;
                self.ask()
            }
            Refused::Oversized { .. } => self.stop(Stopped::Oversized { at: self.window.watermark() }),
        }
    }

    fn rerouted(&mut self, epoch: RouteEpoch, ours: bool) -> Vec<Action> {
        if epoch < self.epoch || (epoch == self.epoch && self.phase != Phase::Stopped && ours) {
            return Vec::new();
        }
        self.epoch = epoch;
        if !ours {
            return self.stop(Stopped::NotUpstream);
        }
        self.phase = Phase::Disconnected;
        self.ask()
    }

    fn read_more(&mut self) -> Vec<Action> {
        let shipping = matches!(self.phase, Phase::Shipping(_));
        let room = self.window.room();
        if !shipping || self.reading || self.end.is_none_or(|end| self.next >= end) || room == 0 {
            return Vec::new();
        }
        self.reading = true;
        vec![Action::Read { session: self.session, from: self.next, bytes: room }]
    }

    fn ship(&mut self, reading: Reading) -> Vec<Action> {
        self.reading = false;
        let Phase::Shipping(head) = self.phase else {
            return Vec::new();
        };
        if let Some(sender) = reading.before.filter(|sender| *sender != head && !planted!(HeadNotCompared)) {
            return self.stop(Stopped::Diverged(Divergence { at: self.next, ours: head, theirs: sender }));
        }
        if reading.pieces.is_empty() {
            // The source has less than it reported. Wait for a new end offset, since reading again would busy-loop.
            self.end = Some(self.next);
            return Vec::new();
        }
        let before = if planted!(SkipAlwaysVerified) { Some(head) } else { reading.before };
        let packing = Packing { log: self.log, epoch: self.epoch, frame_bytes: self.frame_bytes };
        let mut items: Vec<Item> =
            reading.pieces.into_iter().map(|piece| self.filter.item(piece, reading.expired_before)).collect();
        if let (None, Some(Item::Skip(first))) = (reading.before, items.first_mut()) {
            first.verified = planted!(SkipAlwaysVerified);
        }
        let frames = match packing.frames(self.next, before, items.into_iter()) {
            Ok(frames) => frames,
            Err(error) => return self.stop(Stopped::Source(error)),
        };
        if let Some(last) = frames.last() {
            self.next = last.to();
            self.phase = Phase::Shipping(last.after().unwrap_or(head));
        }
        let mut actions = Vec::with_capacity(frames.len() + 1);
        for frame in frames {
            self.window.sent(frame.to(), frame.bytes());
            actions.push(Action::Send { session: self.session, frame });
        }
        actions.extend(self.read_more());
        actions
    }
}

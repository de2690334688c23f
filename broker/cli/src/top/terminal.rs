//! The interactive loop. Sampling runs on a thread of its own, so that keys work while a broker is slow.
#![allow(clippy::disallowed_methods, reason = "commands run without a reactor and may use threads")]

use std::io::{self, Write};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread;
use std::time::{Duration, Instant};

use client::error::ClientError;
use crossterm::event::{self, Event, KeyCode, KeyEvent, KeyModifiers};
use crossterm::style::{Attribute, Print, SetAttribute};
use crossterm::terminal::{self, Clear, ClearType};
use crossterm::{cursor, execute, queue};
use rustix::event::PollFlags;

use super::sampler::Sampler;
use super::screen::{Line, Screen, Style};
use super::sections;
use super::snapshot::{Snapshot, View};
use crate::failure::Failure;
use crate::interrupt::{CHECK_INTERVAL, Interrupt, becomes_ready};

const PAGE_ROWS: isize = 10;
/// If a sample takes longer, the screen shows the age of its figures.
const SAMPLE_TIME_MAX: Duration = Duration::from_secs(2);
/// For terminals that report no size, such as serial consoles.
const DEFAULT_SIZE: (u16, u16) = (80, 24);

type Sample = (View, Result<Snapshot, ClientError>);

pub(super) fn run(sampler: Sampler, view: View, interval: Duration) -> Result<(), Failure> {
    let interrupt = Interrupt::watch()?;
    let ((views, wanted), (sampled, samples)) = (channel(), channel());
    let failure = |error: io::Error| Failure::failed(format!("cannot use the terminal: {error}"));
    let sample = move || sample_repeatedly(sampler, view, interval, &wanted, &sampled);
    thread::Builder::new().spawn(sample).map_err(failure)?;
    thread::Builder::new().spawn(exit_after_hangup).map_err(failure)?;
    let _full_screen = FullScreen::enter().map_err(failure)?;
    interact(Screen::new(view), interval, &views, &samples, &interrupt).map_err(failure)?;
    interrupt.check()
}

/// The terminal may hang up between the check in [`next_event`] and crossterm's read, which then never
/// returns.
fn exit_after_hangup() {
    while !becomes_ready(&io::stdin(), PollFlags::empty(), Duration::from_secs(3600)) {}
    thread::sleep(Duration::from_secs(1));
    std::process::exit(1);
}

/// Samples after each interval, and at once when another view is wanted.
fn sample_repeatedly(
    mut sampler: Sampler,
    mut view: View,
    interval: Duration,
    wanted: &Receiver<View>,
    sampled: &Sender<Sample>,
) {
    while sampled.send((view, sampler.sample(view))).is_ok() {
        match wanted.recv_timeout(interval) {
            Ok(next) => view = wanted.try_iter().last().unwrap_or(next),
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => return,
        }
    }
}

fn interact(
    mut screen: Screen,
    interval: Duration,
    views: &Sender<View>,
    samples: &Receiver<Sample>,
    interrupt: &Interrupt,
) -> io::Result<()> {
    let (mut has_changed, mut updated) = (true, Instant::now());
    while !interrupt.is_raised() {
        if let Some((_, sample)) = samples.try_iter().filter(|(view, _)| *view == screen.view).last() {
            // Figures that are no longer current would mislead.
            (screen.sections, screen.problems) = match sample {
                Ok(snapshot) => (sections::of(&snapshot, true), snapshot.problems),
                Err(error) => (Vec::new(), vec![error.to_string()]),
            };
            (has_changed, updated) = (true, Instant::now());
        }
        let overdue = Some(updated.elapsed()).filter(|age| *age > interval + SAMPLE_TIME_MAX);
        let overdue_s = overdue.map(|age| age.as_secs());
        if std::mem::replace(&mut screen.overdue_s, overdue_s) != overdue_s || has_changed {
            let (width, height) = terminal::size().ok().filter(|size| size.0 > 0).unwrap_or(DEFAULT_SIZE);
            draw(&screen.layout(width.into(), height.into()))?;
        }
        let event = next_event()?;
        has_changed = event.is_some();
        let Some(Event::Key(key)) = event else { continue };
        match action(key, screen.view) {
            Some(Action::Quit) => break,
            Some(Action::Scroll(rows)) => screen.scroll = screen.scroll.saturating_add_signed(rows),
            Some(Action::Show(view)) if view != screen.view => {
                screen = Screen::new(view);
                views.send(view).map_err(|_| io::Error::other("sampling has stopped"))?;
            }
            Some(Action::Show(_)) | None => {}
        }
    }
    Ok(())
}

/// Returns a pending event, or waits briefly for input. crossterm must not do the waiting: once the terminal
/// has hung up, it reads from it in an endless loop.
fn next_event() -> io::Result<Option<Event>> {
    if becomes_ready(&io::stdin(), PollFlags::empty(), Duration::ZERO) {
        return Err(io::Error::other("it has hung up"));
    }
    if event::poll(Duration::ZERO)? {
        return event::read().map(Some);
    }
    becomes_ready(&io::stdin(), PollFlags::IN, CHECK_INTERVAL);
    Ok(None)
}

enum Action {
    Quit,
    Show(View),
    Scroll(isize),
}

fn action(key: KeyEvent, current: View) -> Option<Action> {
    Some(match (key.code, current) {
        (KeyCode::Char('c' | 'd'), _) if key.modifiers.contains(KeyModifiers::CONTROL) => Action::Quit,
        (KeyCode::Char('q') | KeyCode::Esc, _) => Action::Quit,
        (KeyCode::Char('c'), _) | (KeyCode::Tab, View::Events) => Action::Show(View::Cores),
        (KeyCode::Char('t'), _) | (KeyCode::Tab, View::Cores) => Action::Show(View::Topics),
        (KeyCode::Char('g'), _) | (KeyCode::Tab, View::Topics) => Action::Show(View::Groups),
        (KeyCode::Char('s'), _) | (KeyCode::Tab, View::Groups) => Action::Show(View::Slow),
        (KeyCode::Char('e'), _) | (KeyCode::Tab, View::Slow) => Action::Show(View::Events),
        (KeyCode::Up | KeyCode::Char('k'), _) => Action::Scroll(-1),
        (KeyCode::Down | KeyCode::Char('j'), _) => Action::Scroll(1),
        (KeyCode::PageUp, _) => Action::Scroll(-PAGE_ROWS),
        (KeyCode::PageDown, _) => Action::Scroll(PAGE_ROWS),
        _ => return None,
    })
}

/// Overwrites the screen with one write, which avoids flicker.
fn draw(lines: &[Line]) -> io::Result<()> {
    let mut frame = Vec::new();
    queue!(frame, cursor::MoveTo(0, 0), Clear(ClearType::FromCursorDown))?;
    for (row, line) in (0..).zip(lines) {
        let attribute = match line.style {
            Style::Plain => Attribute::Reset,
            Style::Header => Attribute::Reverse,
            Style::Warning => Attribute::Bold,
        };
        queue!(frame, cursor::MoveTo(0, row), SetAttribute(attribute), Print(&line.text))?;
        queue!(frame, SetAttribute(Attribute::Reset))?;
    }
    let mut out = io::stdout().lock();
    out.write_all(&frame)?;
    out.flush()
}

/// The terminal in raw mode, on its alternate screen, until this is dropped.
struct FullScreen;

impl FullScreen {
    fn enter() -> io::Result<Self> {
        terminal::enable_raw_mode()?;
        let guard = Self;
        execute!(io::stdout(), terminal::EnterAlternateScreen, terminal::DisableLineWrap, cursor::Hide)?;
        Ok(guard)
    }
}

impl Drop for FullScreen {
    fn drop(&mut self) {
        // A terminal that is gone needs no restoring.
        let _ =
            execute!(io::stdout(), cursor::Show, terminal::EnableLineWrap, terminal::LeaveAlternateScreen);
        let _ = terminal::disable_raw_mode();
    }
}

//! Which topics and partitions to consume.

use client::Client;
use client::admin::{IfMissing, Topic};
use client::error::ClientError;
use cluster::groups::subscription::TopicPattern;

use crate::failure::Failure;
use crate::output::remark;

pub(super) struct Subscription {
    names: Vec<String>,
    /// Each pattern with the text that it was given as.
    patterns: Vec<(String, TopicPattern)>,
    /// Empty for all partitions.
    partitions: Vec<i32>,
}

impl Subscription {
    /// A name may be a list separated by commas. One that starts with `^` is a pattern, as in librdkafka.
    pub(super) fn new(names: &[String], patterns: &[String], partitions: &[i32]) -> Result<Self, String> {
        let (anchored, names): (Vec<&String>, Vec<&String>) =
            names.iter().partition(|it| it.starts_with('^'));
        let names = names.into_iter().flat_map(|list| list.split(',')).map(str::to_owned).collect();
        let patterns = patterns.iter().chain(anchored).map(|text| Ok((text.clone(), parse_pattern(text)?)));
        Ok(Self {
            names,
            patterns: patterns.collect::<Result<_, String>>()?,
            partitions: partitions.to_vec(),
        })
    }

    /// Returns the topics as they are now, with only the selected partitions. A named topic must exist.
    pub(super) fn topics(&self, client: &mut Client) -> Result<Vec<Topic>, ClientError> {
        let mut topics = if self.patterns.is_empty() { Vec::new() } else { client.topics()? };
        topics.retain(|topic| !topic.is_internal && self.matches(&topic.name));
        for name in &self.names {
            if topics.iter().all(|topic| topic.name != *name) {
                topics.push(client.topic(name, IfMissing::Fail)?);
            }
        }
        if !self.partitions.is_empty() {
            for topic in &mut topics {
                topic.partitions.retain(|partition| self.partitions.contains(&partition.index));
            }
        }
        Ok(topics)
    }

    /// Fails if a named topic lacks a selected partition.
    pub(super) fn check_partitions(&self, topic: &Topic) -> Result<(), Failure> {
        let name = &topic.name;
        match self.partitions.iter().find(|index| topic.partition(**index).is_none()) {
            Some(missing) if self.names.contains(name) => {
                Err(Failure::failed(format!("topic {name} has no partition {missing}"))
                    .hint(format!("list its partitions with `millstream topic describe {name}`")))
            }
            _ => Ok(()),
        }
    }

    /// Fails if the command would not wait for a topic.
    pub(super) fn report_no_match(&self, has_stop: bool) -> Result<(), Failure> {
        let patterns: Vec<&str> = self.patterns.iter().map(|(text, _)| text.as_str()).collect();
        let text = format!("no topic matches `{}` with its whole name", patterns.join("` or `"));
        if has_stop {
            return Err(Failure::failed(text)
                .hint("list the topics with `millstream topic list`; `.*` matches the rest of a name"));
        }
        remark(&format!("{text}; waiting for one"));
        Ok(())
    }

    fn matches(&self, topic: &str) -> bool {
        self.patterns.iter().any(|(_, pattern)| pattern.matches(topic))
    }
}

/// A pattern matches whole names, as in Kafka. After `^` it matches prefixes, as in librdkafka and rpk.
fn parse_pattern(text: &str) -> Result<TopicPattern, String> {
    let whole = if text.starts_with('^') { format!("(?:{text}).*") } else { text.to_owned() };
    TopicPattern::parse(&whole).map_err(|why| format!("`{text}` is not a regular expression: {why}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn patterns_match_as_in_the_tools_that_people_know() {
        let matching = |names: &[String], patterns: &[String]| {
            let subscription = Subscription::new(names, patterns, &[]).unwrap();
            ["log", "log-1", "blog"].into_iter().filter(|it| subscription.matches(it)).collect::<Vec<_>>()
        };
        assert_eq!(matching(&[], &["log".into()]), ["log"]);
        assert_eq!(matching(&[], &[r"log-\d{1,2}|blog".into()]), ["log-1", "blog"]);
        assert_eq!(matching(&["^log".into()], &[]), ["log", "log-1"]);
        assert_eq!(matching(&["^log$".into()], &[]), ["log"]);
        assert_eq!(Subscription::new(&["a,b".into(), "c".into()], &[], &[]).unwrap().names, ["a", "b", "c"]);
        assert!(Subscription::new(&[], &["*".into()], &[]).is_err());
    }
}

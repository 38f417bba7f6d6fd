//! Replaces the random names of in-process clients with numbered ones, and restores them in replies.
//!
//! async-nats draws inboxes and batch IDs from a generator that the whole process shares, so they differ between runs.
//! A server keeps them in maps, whose order would then differ too.

use std::collections::BTreeMap;

use bytes::Bytes;
use memchr::memmem;

use tidegate_model::nats::header::BATCH_ID;
use tidegate_model::nats::wire::{ClientFrame, Message, Token};

const INBOX: &str = "_INBOX.";
/// The length of a NUID, which a replacement keeps.
const NAME_BYTES: usize = 22;
const PREFIX: &str = "tidegate";
const DIGITS: usize = NAME_BYTES - PREFIX.len();

type Name = [u8; NAME_BYTES];

#[derive(Default)]
pub(super) struct Names {
    numbers: BTreeMap<Name, usize>,
    originals: Vec<Name>,
}

impl Names {
    /// Replaces the names in a client's frame.
    pub(super) fn replace(&mut self, frame: &mut ClientFrame) {
        match frame {
            ClientFrame::Subscribe { subject, .. } => self.replace_in_inbox(subject),
            ClientFrame::Publish(publish) => {
                if let Some(reply) = &mut publish.reply {
                    self.replace_in_inbox(reply);
                }
                if let Some(header) = &mut publish.header {
                    self.replace_batch_id(header);
                }
            }
            _ => {}
        }
    }

    /// Restores the names in a message for a client.
    pub(super) fn restore(&self, message: &mut Message) {
        if let Some(subject) = self.restored(message.subject.as_bytes()) {
            message.subject = token(&subject);
        }
        if let Some(payload) = self.restored(&message.payload) {
            message.payload = payload.into();
        }
    }

    fn replace_in_inbox(&mut self, subject: &mut Token) {
        if subject.as_str().starts_with(INBOX) {
            let mut bytes = subject.as_bytes().to_vec();
            for name in bytes.split_mut(|byte| *byte == b'.') {
                self.number(name);
            }
            *subject = token(&bytes);
        }
    }

    fn replace_batch_id(&mut self, header: &mut Bytes) {
        let label = format!("\n{BATCH_ID}: ");
        if let Some(start) = memmem::find(header, label.as_bytes()) {
            let mut bytes = header.to_vec();
            if let Some(name) = bytes[start + label.len()..]
                .split_mut(|byte| *byte == b'\r')
                .next()
            {
                self.number(name);
            }
            *header = bytes.into();
        }
    }

    /// Overwrites `text` with its replacement, if it is a generated name.
    fn number(&mut self, text: &mut [u8]) {
        if let Ok(name) = Name::try_from(&*text)
            && name.iter().all(u8::is_ascii_alphanumeric)
        {
            let number = *self.numbers.entry(name).or_insert_with(|| {
                self.originals.push(name);
                self.originals.len() - 1
            });
            text.copy_from_slice(format!("{PREFIX}{number:0DIGITS$}").as_bytes());
        }
    }

    /// A copy of `text` with the original names, if it has any replacement.
    fn restored(&self, text: &[u8]) -> Option<Vec<u8>> {
        let mut restored = None;
        for start in memmem::find_iter(text, PREFIX) {
            let digits = text.get(start + PREFIX.len()..start + NAME_BYTES);
            let number =
                digits.and_then(|digits| str::from_utf8(digits).ok()?.parse::<usize>().ok());
            if let Some(original) = number.and_then(|number| self.originals.get(number)) {
                restored.get_or_insert_with(|| text.to_vec())[start..start + NAME_BYTES]
                    .copy_from_slice(original);
            }
        }
        restored
    }
}

fn token(bytes: &[u8]) -> Token {
    Token::new(&String::from_utf8_lossy(bytes)).expect("names are letters and digits")
}

#[cfg(test)]
mod tests {
    use super::*;
    use tidegate_model::nats::wire::Publish;

    #[test]
    fn server_sees_numbers_and_client_its_own_names() {
        let (mut names, name) = (Names::default(), "Xq7sZ0b3kLm9PwA1c5RtYu");
        let mut frame = ClientFrame::Publish(Publish {
            subject: token(name.as_bytes()),
            reply: Token::new(&format!("_INBOX.{name}.10.ok.1.0.$FI")),
            header: Some(format!("NATS/1.0\r\nNats-Batch-Id: {name}\r\n\r\n").into()),
            payload: Bytes::new(),
        });
        names.replace(&mut frame);
        let ClientFrame::Publish(publish) = frame else {
            unreachable!()
        };
        let (reply, numbered) = (publish.reply.unwrap(), "tidegate00000000000000");
        assert_eq!(publish.subject.as_str(), name);
        assert_eq!(reply.as_str(), format!("_INBOX.{numbered}.10.ok.1.0.$FI"));
        assert_eq!(
            publish.header.unwrap(),
            format!("NATS/1.0\r\nNats-Batch-Id: {numbered}\r\n\r\n")
        );

        let mut message = Message {
            subject: reply,
            subscription: token(b"1"),
            reply: None,
            header: None,
            payload: format!(r#"{{"stream":"tidegate","batch":"{numbered}"}}"#).into(),
        };
        names.restore(&mut message);
        assert_eq!(
            message.subject.as_str(),
            format!("_INBOX.{name}.10.ok.1.0.$FI")
        );
        assert_eq!(
            message.payload,
            format!(r#"{{"stream":"tidegate","batch":"{name}"}}"#)
        );
    }
}

//! Describes the simulated hardware in one line.

use super::{ClusterSettings, Node};
use crate::Config;
use tidegate_core::text::plural;
use tidegate_core::units::{BitRate, Bytes};

impl Config {
    /// The simulated hardware, such as `3 nodes, each 8 cores, 10Gbit/s, disk 125MiB/s,3000iops,1ms`.
    pub fn hardware(&self) -> String {
        if let Some(cluster) = &self.cluster {
            return cluster.describe();
        }
        let spread = self.cpu.as_ref().and_then(|cpu| cpu.servers);
        let servers = self.stream.replicas.max(spread.unwrap_or(1));
        let servers = plural(servers.into(), "server");
        let hosts = match &self.cpu {
            None => format!("{servers} with unlimited cores"),
            Some(cpu) => match (cpu.shared, plural(cpu.cores.into(), "core")) {
                (true, cores) => format!("{servers} and the publishers share {cores}"),
                (false, cores) => format!(
                    "{servers} with {cores} per host, publishers on {}",
                    plural(cpu.client_threads.into(), "thread")
                ),
            },
        };
        let Bytes(rate) = self.disk.clone().unwrap_or_default().bytes_per_second;
        format!("{hosts}, disk {}/s", Bytes(rate))
    }
}

impl ClusterSettings {
    fn describe(&self) -> String {
        let nodes = self.nodes();
        let mut text = plural(nodes.len() as u64, "node");
        if self.zones > 1 {
            text += &format!(" in {} zones {} apart", self.zones, self.zone_rtt);
        }
        let mut kinds: Vec<(String, u32)> = Vec::new();
        for shape in nodes.iter().map(shape) {
            match kinds.iter_mut().find(|(known, _)| *known == shape) {
                Some((_, count)) => *count += 1,
                None => kinds.push((shape, 1)),
            }
        }
        text += &match &kinds[..] {
            [(first, _), ..] if self.shared => format!(" and the publishers share {first}"),
            [(only, 1)] => format!(" with {only}"),
            [(each, _)] => format!(", each {each}"),
            kinds => {
                let kinds = kinds
                    .iter()
                    .map(|(shape, count)| format!("{count} with {shape}"));
                format!(": {}", kinds.collect::<Vec<_>>().join("; "))
            }
        };
        if self.cpu_speed != 1.0 {
            text += &format!(", CPU speed x{}", self.cpu_speed);
        }
        text + if self.tls { ", TLS" } else { "" }
    }
}

fn shape(node: &Node) -> String {
    let (cores, nic) = (
        plural(node.cores.into(), "core"),
        node.nic_bytes_per_second * 8,
    );
    format!("{cores}, {}, disk {}", BitRate(nic), node.disk)
}

#[cfg(test)]
mod tests {
    use crate::Spec;

    #[test]
    fn names_the_hardware() {
        for (top, expected) in [
            (
                "cluster = { nodes = 5, zones = 3, disk = 'gp3', tls = true }",
                "5 nodes in 3 zones 1ms apart, each 8 cores, 10Gbit/s, disk 125MiB/s,3000iops,3ms, TLS",
            ),
            (
                "cluster = { nodes = 3, node = [{ index = 1, cores = 1 }] }",
                "3 nodes: 2 with 8 cores, 10Gbit/s, disk 2700MB/s,130000iops,30us; \
                 1 with 1 core, 10Gbit/s, disk 2700MB/s,130000iops,30us",
            ),
            (
                "stream.replicas = 3",
                "3 servers and the publishers share 2 cores, disk 3GB/s",
            ),
            ("format = 1", "1 server with unlimited cores, disk 1GB/s"),
        ] {
            let scenario = Spec::parse("s.toml", &format!("{top}\n[[publishers]]")).unwrap();
            assert_eq!(scenario.config.hardware(), expected);
        }
    }
}

//! `plan` on price lists as people export them.

use serde_json::Value;

use crate::sandbox::{CommandOutput, Sandbox};

const EXPORT: &[u8] = b"\
Name,API Name,Instance Memory,vCPUs,Instance Storage,Network Performance,On Demand
Large,m6i.large,8.0 GiB,2 vCPUs,EBS only,Up to 12.5 Gigabit,$0.0960 hourly
Fast,i4i.xlarge,32 GiB,4 vCPUs,937 GB NVMe SSD,10 Gigabit,$0.343 hourly
";

fn run(catalog: &[u8], flags: &str) -> CommandOutput {
    let sandbox = Sandbox::new();
    std::fs::write(sandbox.path("nodes.csv"), catalog).unwrap();
    let command = format!(
        "plan --rate 200 --duration 100ms --repeats 1 --quick --nodes 1 --catalog nodes.csv --json {flags}"
    );
    sandbox.run(&command.split_whitespace().collect::<Vec<_>>())
}

fn recommended(catalog: &[u8], flags: &str) -> Value {
    run(catalog, flags).expect(0).document()["recommended"].take()
}

fn is_assumed(plan: &Value) -> bool {
    plan["warnings"].to_string().contains("assumed-hardware")
}

#[test]
fn cloud_export_keeps_its_hardware() {
    let cheapest = recommended(EXPORT, "");
    assert_eq!(cheapest["memory_bytes"], 8_u64 << 30);
    assert_eq!(cheapest["nic_bits_per_second"], 12_500_000_000_u64);
    assert_eq!(cheapest["disk"], "gp3");
    assert!(is_assumed(&cheapest));

    let stated = recommended(EXPORT, "--node-type i4i.xlarge");
    assert_eq!(stated["disk"], "nvme");
    assert_eq!(stated["cores"], 2);
    assert!(!is_assumed(&stated));
}

#[test]
fn missing_hardware_is_modest_and_warns() {
    let catalog = b"name,vcpus,price\na,8,$0.384 hourly\n";
    let assumed = recommended(catalog, "");
    assert_eq!(assumed["disk"], "gp3");
    assert_eq!(assumed["nic_bits_per_second"], 5_000_000_000_u64);
    assert!(is_assumed(&assumed));

    let given = recommended(catalog, "--disk ssd --nic 25Gbit/s");
    assert_eq!(given["disk"], "ssd");
    assert!(!is_assumed(&given));
}

#[test]
fn metered_costs_need_a_period() {
    for flag in ["--storage-price 0.08", "--traffic-price 0.02"] {
        let flags = format!("--max-age 1d {flag}");
        let error = run(b"name,cores,price\na,2,0.067\n", &flags).expect(2).err;
        assert!(error.contains("price_per_hour"), "{error}");
        recommended(b"name,cores,price_per_hour\na,2,0.067\n", &flags);
    }
}

#[test]
fn one_vcpu_is_half_a_core() {
    let one = recommended(b"name,vcpus,price\na,1,1\n", "");
    let half = recommended(b"name,cores,cpu_speed,memory,price\na,1,0.5,2,1\n", "");
    let two = recommended(b"name,vcpus,price\na,2,1\n", "");
    assert_eq!(one["utilisation"], half["utilisation"]);
    let cpu = |plan: &Value| plan["utilisation"][0]["healthy"].as_f64().unwrap();
    assert!(cpu(&one) > 1.5 * cpu(&two), "{one} {two}");
}

#[test]
fn spreadsheets_are_read_as_meant() {
    let catalogs: [(&[u8], f64); 7] = [
        (b"name,vcpus,network,price\na,8,25 Gigabit,1\n", 1.0),
        (
            b"\"On-demand prices, monthly\",,\nName,Cores,Price\na,4,1\n",
            1.0,
        ),
        (b"Cost,,\nName,Cores,Price\na,4,1\n", 1.0),
        (b"Name;Cores;Price\na;4;50 \x80\n", 50.0),
        (
            b"Name;Cores;Price per month\nsmall;8;480 \x80\nlarge;32;1.920 \x80\n",
            480.0,
        ),
        (
            b"Name;Cores;Price per month\nsmall;8;$480\nlarge;32;$1,920\n",
            480.0,
        ),
        (
            b"Name\tCores\tPrice per hour\nsmall\t4\t2,5\nlarge\t16\t1,536\n",
            1.536,
        ),
    ];
    for (catalog, cost) in catalogs {
        let text = String::from_utf8_lossy(catalog);
        assert_eq!(recommended(catalog, "")["cost"], cost, "{text}");
    }
    let iops = b"Name;Cores;Disk;IOPS;Price per month\nsmall;8;gp3;16.000;480,50\n";
    assert!(
        recommended(iops, "")["disk"]
            .to_string()
            .contains("16000iops")
    );
}

#[test]
fn each_bad_cell_gets_a_line() {
    let err = run(b"name,cores,price\na,x,1\nb,2,free\n", "")
        .expect(2)
        .err;
    let lines: Vec<&str> = err
        .lines()
        .filter(|line| line.contains("nodes.csv:"))
        .collect();
    assert_eq!(lines.len(), 2, "{err}");
    assert!(lines[1].contains("row 3, column \"price\""), "{err}");
}

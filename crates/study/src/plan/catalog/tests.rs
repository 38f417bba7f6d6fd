//! Whole catalogues, from the text to the node types.

use rand::RngExt as _;
use tidegate_core::seed::Seed;

use super::read::{parse, parse_bytes};
use super::{Catalog, Entry, Period, disk_name};

#[test]
fn formats_agree() {
    let export = "\u{feff}Prices of May;;;\r\nInstance type;vCPU;Memory (GiB);Network (Gb/s);Disk;IOPS;\
                      Disk size (TB);Price (€/hour)\r\n;;;\r\nlarge;8;32;12,5;gp3;6000;1,9;0,40 €\r\n";
    let toml = "[[node]]\nname = 'large'\nvcpus = 8\nmemory = '32GiB'\nnic = '12.5Gbit/s'\n\
                    disk = 'gp3,6000iops'\ndisk_size = '1900GB'\nprice_per_hour = 0.4";
    let catalog = parse("nodes", export).unwrap();
    assert_eq!(catalog, parse("nodes", toml).unwrap());
    let entry = &catalog.entries[0];
    assert_eq!((entry.cores, entry.price), (4, 0.4));
    assert_eq!(entry.disk_size, Some(1_900_000_000_000));
    assert_eq!(catalog.period, Some(Period::Hour));
}

#[test]
fn errors_name_row_and_column() {
    for (text, expected) in [
        (
            "name,cores,price\na,2,1\n\nb,x,1",
            ":4: row 4, column \"cores\": \"x\"",
        ),
        ("name,cores,price\na,2,-1", ":2: row 2, column \"price\""),
        (
            "name,cores,price\na,2",
            ":2: row 2, column \"price\": is empty",
        ),
        ("name,cores\na,2", ":1: row 1, column \"price\": is missing"),
        ("name,cores,price\na,2,1,5", ":2: row 2, column \"4\""),
        (
            "name,cores,price\na,2,1\nA,4,2",
            ":3: row 3, column \"name\"",
        ),
        ("name,cores,price,memroy\na,2,1,8", "did you mean `memory`?"),
        ("name,cores,price,disk\na,2,1,gp9", "is not a disk"),
        ("name,cores,price,memory\na,2,1,16384", "add a unit"),
        ("name,cores,price", "lists no node type"),
        ("", "has no headings"),
        (
            "[[node]]\nname = 'a'\ncores = 0\nprice = 1",
            ":3: cores: \"0\"",
        ),
        ("[[node]]\nname = 'a'\ncores = 2", ":1: price: is missing"),
        ("[node]\nname = 'a'", ":1: node: unknown key"),
        ("[[node]]\nname =", "nodes:2: "),
    ] {
        let error = parse("nodes", text).unwrap_err().to_string();
        assert!(error.contains(expected), "{text}: {error}");
    }
}

#[test]
fn accepted_entries_are_usable() {
    let pieces = [
        "2", "16", "0", ",", ",", ".", "\"", "\n", "GiB", "gp3", "é", "$", "e9", " ", "-", "#",
    ];
    let (mut random, mut accepted) = (Seed(1).generator("catalog", 0), 0);
    for _ in 0..3_000 {
        let mut text = "name,cores,price,memory,nic,disk_size,disk\na,2".to_owned();
        text.extend((0..random.random_range(0..3)).map(|_| ",4"));
        text.extend((0..4).map(|_| pieces[random.random_range(0..pieces.len())]));
        match parse("nodes.csv", &text) {
            Ok(catalog) => {
                let mut entries = catalog.entries.iter();
                assert!(entries.all(|it| it.cores > 0 && it.price > 0.0), "{text}");
                accepted += 1;
            }
            Err(error) => assert!(error.line.is_some(), "{text}: {error}"),
        }
    }
    assert!(accepted > 50, "{accepted}");
}

/// `name cores memory-in-GB Gbit/s disk size-in-GB price`, with `?` for what the row does not say.
fn described(entry: &Entry) -> String {
    let giga =
        |it: Option<u64>| it.map_or_else(|| "?".to_owned(), |it| format!("{:.1}", it as f64 / 1e9));
    format!(
        "{} {} {} {} {} {} {}",
        entry.name,
        entry.cores,
        giga(entry.memory.map(|it| it.0)),
        giga(entry.nic.map(|it| it.0)),
        entry.disk.map_or_else(|| "?".to_owned(), disk_name),
        giga(entry.disk_size),
        entry.price
    )
}

#[track_caller]
fn read(text: &str) -> Catalog {
    parse("nodes.csv", text).unwrap_or_else(|error| panic!("{text}: {error}"))
}

#[test]
fn reads_cloud_price_lists() {
    let lists: [(&str, Option<Period>, &[&str]); 8] = [
        (
            "Name,API Name,Instance Memory,vCPUs,Instance Storage,Network Performance,On Demand,Linux Reserved cost\n\
             Large,m6i.large,8.0 GiB,2 vCPUs,EBS only,Up to 12.5 Gigabit,$0.0960 hourly,$0.06 hourly\n\
             Large,i3en.2xlarge,64 GiB,8 vCPUs,5000 GB (2 * 2500 GB NVMe SSD),4x 25 Gigabit,$0.904 hourly,\n\
             Micro,t1.micro,0.613 GiB,1 vCPUs for a 2h 24m burst,EBS only,Very Low,$0.02 hourly,\n\
             Mac,mac1.metal,32 GiB,12 vCPUs,EBS only,25 Gigabit,unavailable,unavailable",
            Some(Period::Hour),
            &[
                "m6i.large 1 8.6 12.5 ? ? 0.096",
                "i3en.2xlarge 4 68.7 100.0 nvme 5000.0 0.904",
                "t1.micro 1 0.7 0.1 ? ? 0.02",
            ],
        ),
        (
            "Instance name\tOn-Demand hourly rate\tvCPU\tMemory\tStorage\tNetwork performance\n\
             d3.xlarge\t$1.536\t4\t32 GiB\t3 x 1,980 HDD\t12500 Megabit",
            Some(Period::Hour),
            &["d3.xlarge 2 34.4 12.5 hdd 5940.0 1.536"],
        ),
        (
            "\"FormatVersion\",\"v1.0\"\nSKU,Unit,PricePerUnit,Instance Type,vCPU,Memory,Storage\n\
             X1,Hrs,0.1920000000,m5d.xlarge,4,16 GiB,1 x 150 NVMe SSD",
            Some(Period::Hour),
            &["m5d.xlarge 2 17.2 ? nvme 150.0 0.192"],
        ),
        (
            "Size,vCPU(s),RAM,Temporary storage,Max network bandwidth (Mbps),Pay as you go,Spot\n\
             D8s v5,8,32 GiB,N/A,\"12,500\",$280.32/month,$30/month",
            Some(Period::Month),
            &["D8s v5 4 34.4 12.5 ? ? 280.32"],
        ),
        (
            "Machine type,Virtual CPUs,Memory,Default egress bandwidth (Gbps),Local SSD,Spot price (USD),Price (USD)\n\
             n2-standard-8,8,32GB,Up to 16,Yes,$0.09,$0.388472",
            None,
            &["n2-standard-8 4 32.0 16.0 ? ? 0.388472"],
        ),
        (
            "Name;vCPU;RAM;NVMe SSD;Traffic;Preis pro Stunde;Preis pro Monat\nDedicated;;;;;;\n\
             CCX33;8 AMD;32 GB;240 GB;30 TB;0,0769 €;48,49 €\nAlle Preise ohne MwSt.",
            Some(Period::Month),
            &["CCX33 4 32.0 ? nvme 240.0 48.49"],
        ),
        (
            "sep=;\nNom;Cœurs;Mémoire (Go);Réseau (MB/s);Stockage;Prix par mois\ngros;8;64;1\u{a0}250;1,92 To SSD;1\u{202f}920,50 €",
            Some(Period::Month),
            &["gros 8 64.0 10.0 ssd 1920.0 1920.5"],
        ),
        (
            "name,cores,price\na,2,$73 monthly\nb,4,$1/hr",
            Some(Period::Month),
            &["a 2 ? ? ? ? 73", "b 4 ? ? ? ? 730"],
        ),
    ];
    for (text, period, expected) in lists {
        let catalog = read(text);
        let entries: Vec<String> = catalog.entries.iter().map(described).collect();
        assert_eq!(entries, expected);
        assert_eq!(catalog.period, period, "{text}");
    }
}

#[test]
fn numbers_are_read_as_their_column_implies() {
    for (text, price) in [
        (
            "Name;Cores;Price per month\na;8;480 €\nb;32;1.920 €",
            1_920.0,
        ),
        ("Name;Cores;Price per month\na;8;$480\nb;32;$1,920", 1_920.0),
        ("Name\tCores\tPrice\na\t4\t0,384\nb\t16\t1,536", 1.536),
        ("Name,Cores,Price\na,4,\"0,384\"\nb,16,\"1,536\"", 1.536),
        ("Name;Cores;Price\na;4;0.384\nb;16;1.536", 1.536),
        ("Name;Cores;Price\na;4;1\nb;16;1.536", 1.536),
        ("Name;Cores;Memory;Price\nb;16;7,5;1.536", 1_536.0),
        ("Name;Cores;Price\nb;16;1,250", 1.25),
        ("Name,Cores,Price\nb,16,\"$1,200\"", 1_200.0),
        ("Name,Cores,Price\nb,16,1.536", 1.536),
    ] {
        assert_eq!(read(text).entries.last().unwrap().price, price, "{text}");
    }
    for text in [
        "Name;Cores;Price per month\nb;32;1.920 €",
        "Name;Cores;Price\nb;32;$1,920",
        "Name\tCores\tPrice\nb\t32\t1,920",
    ] {
        let error = parse("nodes.csv", text).unwrap_err();
        assert!(error.message.contains("decimals or thousands"), "{error}");
    }
}

#[test]
fn bits_are_not_bytes() {
    for (heading, cell, bytes_per_second) in [
        ("Disk throughput", "1.000", 1_000_000_000),
        ("Disk throughput (Mbps)", "4750", 593_750_000),
        ("Disk throughput (MBps)", "250", 250_000_000),
        ("Disk throughput", "2 Gb/s", 250_000_000),
        ("Disk throughput", "125 MiB/s", 125 << 20),
    ] {
        let catalog = read(&format!(
            "Name;Cores;Price;Disk;IOPS;{heading}\na;2;1;gp3;16.000;{cell}"
        ));
        let disk = catalog.entries[0].disk.unwrap();
        assert_eq!(
            (disk.bytes_per_second, disk.iops),
            (bytes_per_second, 16_000),
            "{cell}"
        );
    }
    for cell in [
        "10",
        "10G",
        "10 GbE",
        "10 Gb/s",
        "10000 Mbps",
        "1250 MB/s",
        "1.25 GBps",
    ] {
        let catalog = read(&format!("name,cores,price,nic\na,2,1,{cell}"));
        assert_eq!(catalog.entries[0].nic.unwrap().0, 10_000_000_000, "{cell}");
    }
    assert!(parse("nodes", "name,cores,price,nic\na,2,1,10 GB").is_err());
}

#[test]
fn reports_every_bad_cell() {
    let text = "name,cores,memory,price\na,x,8,$1\nb,2,lots,free\nc,2,8,3 €\nA,2,8,1";
    let error = parse("nodes.csv", text).unwrap_err().to_string();
    let places: Vec<&str> = error
        .lines()
        .filter_map(|it| it.split(": ").nth(1))
        .collect();
    let expected = [
        (2, "cores"),
        (3, "memory"),
        (3, "price"),
        (4, "price"),
        (5, "name"),
    ];
    assert_eq!(
        places,
        expected.map(|(row, column)| format!("row {row}, column \"{column}\""))
    );
}

/// A price with two decimals, or with none if it is whole, as a spreadsheet groups it.
fn formatted(cents: u32, grouping: &str, mark: char) -> String {
    let whole = match cents / 100 {
        small @ ..1_000 => small.to_string(),
        large => format!("{}{grouping}{:03}", large / 1_000, large % 1_000),
    };
    match cents % 100 {
        0 => whole,
        fraction => format!("{whole}{mark}{fraction:02}"),
    }
}

#[test]
fn any_locale_and_encoding_is_read_right_or_refused() {
    let locales = [
        (",", '.'),
        (".", ','),
        ("\u{a0}", ','),
        ("'", '.'),
        ("", ','),
    ];
    let (mut random, mut accepted) = (Seed(2).generator("locales", 0), 0);
    for _ in 0..400 {
        let (grouping, mark) = locales[random.random_range(0..locales.len())];
        let separator = [",", ";", "\t"][random.random_range(0..3)];
        let mut text =
            ["", "Cost,,\r\n", "Prices; monthly\r\n\r\n"][random.random_range(0..3)].to_owned();
        text += &["Name", "vCPUs", "Storage (GB)", "Price per month\r\n"].join(separator);
        let mut expected = Vec::new();
        for row in 0..random.random_range(1..5) {
            let size = random.random_range(20..30_000);
            let cents =
                random.random_range(50..5_000) * 100 + [0, 0, 50][random.random_range(0..3)];
            let [written_size, price] = [size * 100, cents].map(|it| formatted(it, grouping, mark));
            let cells = [
                format!("nœud {row}"),
                "8".to_owned(),
                written_size,
                price + " €",
            ];
            text += &(cells.map(|cell| format!("\"{cell}\"")).join(separator) + "\r\n");
            expected.push(format!(
                "nœud {row} 4 ? ? ? {size}.0 {}",
                f64::from(cents) / 100.0
            ));
        }
        let windows = |c| match c {
            '€' => 0x80,
            'œ' => 0x9c,
            _ => c as u8,
        };
        let marked = format!("\u{feff}{text}");
        let bytes: Vec<u8> = match random.random_range(0..5) {
            0 => marked.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            1 => marked.encode_utf16().flat_map(u16::to_be_bytes).collect(),
            2 => text.encode_utf16().flat_map(u16::to_le_bytes).collect(),
            3 => text.chars().map(windows).collect(),
            _ => marked.into_bytes(),
        };
        match parse_bytes("nodes.csv", &bytes) {
            Ok(catalog) => {
                let entries: Vec<String> = catalog.entries.iter().map(described).collect();
                assert_eq!(entries, expected, "{text}");
                accepted += 1;
            }
            Err(error) => assert!(
                error.message.contains("decimals or thousands"),
                "{text}: {error}"
            ),
        }
    }
    assert!(accepted > 340, "{accepted}");
}

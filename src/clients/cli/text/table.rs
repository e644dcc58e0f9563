//! Aligns columns as Go's `tabwriter` does with Docker's settings. A cell that ends with a tab is
//! as wide as the widest cell of its column plus three, and at least ten; the last cell of a line has no padding.

const PADDING: usize = 3;
const MIN_COLUMN_WIDTH: usize = 10;

/// Aligns lines whose cells are separated by tabs.
pub(crate) fn align(text: &str) -> String {
    let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split('\t').collect()).collect();
    let mut aligned = String::with_capacity(text.len() * 2);
    // The widths of the columns that continue from the previous line.
    let mut widths: Vec<usize> = Vec::new();
    for (number, cells) in lines.iter().enumerate() {
        let padded = cells.len() - 1;
        widths.truncate(padded);
        widths
            .extend((widths.len()..padded).map(|column| width_of_block(&lines[number..], column)));
        for (column, cell) in cells.iter().enumerate() {
            aligned.push_str(cell);
            let missing =
                widths.get(column).map_or(0, |it| it.saturating_sub(cell.chars().count()));
            aligned.extend(std::iter::repeat_n(' ', missing));
        }
        aligned.push('\n');
    }
    aligned
}

/// Returns the width of a table column that begins in the first line. As in Go's `tabwriter`, a column spans the
/// consecutive lines that have a tab-terminated cell at the same index.
fn width_of_block(lines: &[Vec<&str>], column: usize) -> usize {
    let block = lines.iter().take_while(|cells| column + 1 < cells.len());
    let widest = block.map(|cells| cells[column].chars().count()).max();
    (widest.unwrap_or_default() + PADDING).max(MIN_COLUMN_WIDTH)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn columns_align_as_dockers_do() {
        let text = "ID\tNAME\tMODE\tREPLICAS\tIMAGE\tPORTS\n\
                    rcsof43khfz1\tweb\treplicated\t3/3\tbusybox:latest\t\n";
        // The expected text is the output of Docker 20.10.24.
        assert_eq!(
            align(text),
            "ID             NAME      MODE         REPLICAS   IMAGE            PORTS\n\
             rcsof43khfz1   web       replicated   3/3        busybox:latest   \n"
        );
        assert_eq!(align("ID\tNAME\n"), "ID        NAME\n");
        assert_eq!(align("a-long-cell\tb\nbreak\nc\td\n"), "a-long-cell   b\nbreak\nc         d\n");
        assert_eq!(align(""), "");
    }
}

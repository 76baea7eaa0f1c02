// Lets a script use the form of the Explain tab.

export const field = (page, label) => page.getByLabel(label, { exact: true });

export const answer = (page) => page.getByRole("region", { name: "Answer" });

/** Fills in fields by their labels, and asks the question. */
export async function submit(page, fields = {}) {
  for (const [label, value] of Object.entries(fields)) await field(page, label).fill(value);
  await page.getByRole("button", { name: "Explain" }).click();
}

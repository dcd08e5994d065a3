// A headless Chromium that a test controls (tests/harness/client/chromium.rs). Each line of input is JSON: [tab, action, ...arguments]. Each line
// of output is {"value": …} or {"error": …}. IDP_MODULES is the directory with node_modules, and CHROMIUM the program.
import { createRequire } from 'node:module';
import path from 'node:path';
import readline from 'node:readline';

const require = createRequire(path.join(process.env.IDP_MODULES, 'x.js'));
const browser = await require('playwright-core').chromium.launch({
  executablePath: process.env.CHROMIUM,
  args: [
    '--disable-gpu',
    '--disable-quic',
    '--disable-background-networking',
    '--disable-component-update',
    '--ignore-certificate-errors',
    `--host-resolver-rules=MAP * ~NOTFOUND, EXCLUDE localhost, EXCLUDE 127.0.0.1, EXCLUDE ${process.env.NODE_ADDRESS}, EXCLUDE ${process.env.OWN_ADDRESS}`,
  ],
});
const context = await browser.newContext({ viewport: { width: 1280, height: 900 } });
context.setDefaultTimeout(60000);

async function newTab() {
  const page = Object.assign(await context.newPage(), { loads: 0 });
  page.on('domcontentloaded', () => {
    page.loads += 1;
  });
  page.on('console', (message) => {
    if (message.type() === 'error') console.error(message.text());
  });
  return page;
}

const findControl = (page, name) =>
  ['button', 'link', 'menuitem']
    .map((role) => page.getByRole(role, { name, exact: true }))
    .reduce((a, b) => a.or(b))
    .first();

const actions = {
  open: async (page, url) => {
    await page.goto(url);
  },
  url: (page) => page.url(),
  loads: (page) => page.loads,
  run: (page, script) => page.evaluate(script),
  click: (page, name) => findControl(page, name).click(),
  type: (page, keys) => page.locator('.xterm-helper-textarea').last().pressSequentially(keys),
  cookies: () => context.cookies(),
  setCookies: (page, cookies) => context.addCookies(cookies),
  async shows(page, text) {
    await page.locator('body', { hasText: text }).waitFor();
    return page.innerText('body');
  },
  // Presses Tab until the element has the focus, then presses Enter.
  async press(page, name) {
    for (
      let presses = 0;
      !(await findControl(page, name).evaluate((element) => element === document.activeElement));
      presses++
    ) {
      if (presses > 30) throw new Error(`the Tab key does not reach the control "${name}"`);
      await page.keyboard.press('Tab');
    }
    await Promise.all([page.waitForEvent('load'), page.keyboard.press('Enter')]);
  },
  // Completes the login and consent pages of idp.mjs.
  async logIn(page, user) {
    await page.locator('#submit').waitFor();
    while (page.url().includes('/interaction/')) {
      if (await page.locator('#password').count()) {
        await page.fill('#username', user);
        await page.fill('#password', `${user}-pw`);
      }
      await Promise.all([page.waitForEvent('load'), page.click('#submit')]);
    }
  },
  // Takes screenshots, and returns the accessibility violations that axe-core reports and any horizontal overflow.
  async inspect(page, prefix) {
    const findings = [];
    await page.evaluate(require('axe-core').source);
    for (const [colorScheme, device, width] of [
      ['dark', 'phone', 360],
      ['light', 'phone', 360],
      ['dark', 'desktop', 1200],
      ['light', 'desktop', 1200],
    ]) {
      await page.emulateMedia({ colorScheme });
      await page.setViewportSize({ width, height: 900 });
      const { violations } = await page.evaluate('axe.run()');
      findings.push(...violations.map(({ id, nodes }) => `${colorScheme} ${device}: ${id} at ${nodes[0].html}`));
      if (await page.evaluate('document.documentElement.scrollWidth > innerWidth'))
        findings.push(`too wide for a ${device}`);
      if (
        await page.evaluate(
          '[...document.querySelectorAll("section.table")].some((t) => t.scrollWidth > t.clientWidth)',
        )
      )
        findings.push(`a table scrolls on a ${device}`);
      await page.screenshot({ path: `${prefix}-${colorScheme}-${device}.png`, fullPage: true, caret: 'initial' });
    }
    return findings;
  },
};

const tabs = [];
for await (const line of readline.createInterface({ input: process.stdin })) {
  const [tab, action, ...rest] = JSON.parse(line);
  const page = (tabs[tab] ??= await newTab());
  try {
    await page.bringToFront();
    console.log(JSON.stringify({ value: await actions[action](page, ...rest) }));
  } catch (error) {
    console.log(JSON.stringify({ error: `${error}\n${page.url()}\n${await page.innerText('body').catch(String)}` }));
  }
}
await browser.close();
